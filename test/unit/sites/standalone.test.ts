import { createPrivateKey, generateKeyPairSync } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { standaloneCharter } from '../../../node/cluster/standalone.ts';
import { loadConfig } from '../../../node/config/config.ts';
import { scratch } from '../../e2e/daemon.ts';

/** The Ed25519 key whose seed is all zeros. */
const KEY = createPrivateKey({
  key: Buffer.from(`302e020100300506032b657004220420${'00'.repeat(32)}`, 'hex'),
  format: 'der',
  type: 'pkcs8',
});

const site = (id: string, more = '') =>
  `[[sites]]\nid = "${id}"\nhosts = ["${id}.test"]\norigin = "http://${id}.internal"\n${more}\n`;

function sitesOf(toml: string, flags = {}, key = KEY) {
  const file = join(scratch(onTestFinished), 'presage.toml');
  writeFileSync(file, toml);
  return standaloneCharter(loadConfig({ file, flags }), key).sites;
}

const secretsOf = (sites: ReturnType<typeof sitesOf>) =>
  sites.map(({ secret }) => Buffer.from(secret).toString('hex'));

describe('standaloneCharter', () => {
  it('has the sites of the file, and `origin` for all other host names', () => {
    expect(sitesOf('')).toEqual([]);
    expect(sitesOf(site('a') + site('b'), { origin: 'HTTP://rest.internal/' })).toMatchObject([
      { id: 'a', hosts: ['a.test'], origin: 'http://a.internal', shield: 'off' },
      { id: 'b', hosts: ['b.test'], origin: 'http://b.internal' },
      { id: 'default', hosts: ['*'], origin: 'http://rest.internal' },
    ]);
  });

  it('keeps the secret that releases gave the site `default`, also if it moves into the file', () => {
    const released = '002ab12f6b9e38fc033d1a8caea05b27a3a95bd189c2b3b84bf7ff1a6bac56ef';
    expect(secretsOf(sitesOf('', { origin: 'http://o.test' }))).toEqual([released]);
    expect(secretsOf(sitesOf(site('default')))).toEqual([released]);
  });

  it('derives a secret from the key and the id of each site', () => {
    const toml = site('a') + site('b') + site('default');
    const secrets = secretsOf(sitesOf(toml));
    expect(secretsOf(sitesOf(toml))).toEqual(secrets);
    const others = secretsOf(sitesOf(toml, {}, generateKeyPairSync('ed25519').privateKey));
    expect(new Set([...secrets, ...others]).size).toBe(6);
  });

  it('gives `preset` only to the site of `origin`', () => {
    const sites = sitesOf(site('a'), { origin: 'http://o.test', preset: 'wordpress' });
    expect(sites.map(({ preset }) => preset?.name)).toEqual([undefined, 'wordpress']);
    expect(sites[1]?.normalise.dropParameters).toContain('utm_*');
  });

  it('takes the keys of `http` as defaults of the sites', () => {
    const sites = sitesOf(`http.prefetch = "off"\n${site('a')}${site('b', 'prefetch = true')}`);
    expect(sites.map(({ prefetch }) => prefetch)).toEqual([false, true]);
  });

  it.each([
    ['an unknown key', site('a', 'orgin = "x"'), /presage\.toml: .*orgin/],
    [
      'a wrong rule',
      site('a', 'rules = [{ name = "x", lifetime = "soon" }]'),
      /site a, rule x: lifetime = "soon"/,
    ],
    ['an unknown preset', 'origin = "http://o.test"\npreset = "wordpres"', /preset = "wordpres".*wordpress/],
    ['a preset without an origin', `preset = "apt"\n${site('a')}`, /preset = "apt".*set origin/],
    ['a host of two sites', site('a') + site('b').replace('b.test', 'a.test'), /a\.test belongs to two/],
    ['an id twice', site('a') + site('a').replace('a.test', 'b.test'), /site a is listed twice/],
    ['a table instead of a list', '[sites]\nid = "a"', /presage\.toml: sites/],
    [
      'sites beside a charter',
      `cluster = { key = "k", certificate = "c", charter = "h" }\n${site('a')}`,
      /sites .*move these tables into the charter/,
    ],
  ])('refuses %s', (_, toml, message) => {
    expect(() => sitesOf(toml)).toThrow(
      expect.objectContaining({ code: 'CONFIG_INVALID', message: expect.stringMatching(message) }),
    );
  });
});
