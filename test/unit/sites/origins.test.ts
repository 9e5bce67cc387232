import { parse } from 'smol-toml';
import { describe, expect, it } from 'vitest';
import { secretWarnings } from '../../../node/cluster/origin-toml.ts';
import { readSite } from '../../../node/cluster/site-toml.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { effectiveRulesOf } from '../../../protocol/sites/effective-rules.ts';

const site = (toml: string) =>
  readSite({ id: 'a', hosts: ['*'], origin: 'https://a.example', ...parse(toml) });

describe('Origin settings', () => {
  it.each([
    ['origin = []', 'origin = []: expected at least one URL'],
    ['origin = ["https://a.example", "a.example"]', 'origin = "a.example": expected a URL'],
    ['origin = ["https://a.example", "https://a.example"]', 'expected each URL only once'],
    ['originAuth.secret = "key"', 'site a: originAuth.kind is missing'],
    ['originAuth = { kind = "header", secret = "key" }', 'originAuth.name is missing'],
    ['originAuth = { kind = "s3", secret = "../key" }', 'originAuth.secret: expected the name of a file'],
    ['originAuth = { kind = "s3", secret = "KEY:SECRET" }', 'originAuth.secret: expected the name of a file'],
    ['originTls.ca = "missing.pem"', 'originTls.ca = "missing.pem": expected a file with certificates'],
    ['origin = "http://a.example"\noriginTls.name = "b.example"', 'originTls has no effect'],
    ['follow = ["https://b.example"]', 'expected a host name'],
    [
      'originAuth.kind = "s3"\nrules = [{ name = "b", origin = "https://b.example", originAuth.secret = "key" }]',
      'site a, rule b: originAuth.kind is missing',
    ],
  ])('refuse %s', (toml, message) => {
    expect(() => site(toml)).toThrow(message);
  });

  it('need no rule for what every release can read', () => {
    const read = site('origin = ["https://b.example"]\noriginHost = "c.example"');
    expect([read.origin, read.originHost, read.rules]).toEqual(['https://b.example', 'c.example', undefined]);
    expect(site('originHost = "$origin"').originHost).toBeUndefined();
  });

  it.each([
    ['origin = ["https://a.example", "https://b.example"]\noriginHost = "$origin"', false],
    ['originTls.name = "b.example"\noriginTimeout = "1s"', false],
    ['rules = [{ origin = "https://b.example" }]', true],
    ['originAuth.kind = "s3"', true],
    ['follow = ["*"]', true],
  ])('%s changes the config hash: %s', (toml, changes) => {
    expect(effectiveRulesOf(site(toml), 'a.test', '/').configHash !== '').toBe(changes);
  });

  it.each([
    ['', 1],
    ['private = true', 0],
    ['rules = [{ from = ["!10.0.0.0/8"], respond = 403 }]', 0],
  ])('warn of a secret that every client can use, with "%s"', (toml, warnings) => {
    const sites = [site(`originAuth = { kind = "s3", secret = "bucket" }\n${toml}`)];
    expect(secretWarnings({ sites } as unknown as Charter)).toHaveLength(warnings);
  });
});
