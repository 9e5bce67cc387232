import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { createCharter, createOperator } from '../../../node/cluster/issue.ts';
import { presetText } from '../../../node/cluster/presets.ts';
import { presage } from '../../support/command.ts';

const SITE = `[[sites]]
id = "shop"
hosts = ["shop.example"]
origin = "http://10.0.0.5"
responseHeaders.X-Frame-Options = "DENY"
rules = [
  { name = "office", path = ["/admin*"], from = ["!10.0.0.0/8"], respond = 403 },
  { path = ["/old/*"], respond = 301, location = "/new/$1" },
  { name = "session", cookie = ["other", "cart_*"], bypass = true },
  { name = "images", path = ["/img/*"], lifetime = { 200 = "1d" }, rewrite = "/static/$1", key.cookies = [] },
  { name = "pages", lifetime = "10m" },
]`;
const CHARTER = `version = 1\nregions = ["eu"]\n${SITE}`;
const HEADER = '    responseHeaders.X-Frame-Options: DENY (site)';

let cwd: string;
beforeAll(async () => {
  cwd = mkdtempSync(join(tmpdir(), 'presage-rules-'));
  writeFileSync(join(cwd, 'charter.toml'), CHARTER);
  writeFileSync(join(cwd, 'presage.toml'), SITE);
  writeFileSync(join(cwd, 'wrong.toml'), CHARTER.replace('"10m"', '"soon"'));
  await createCharter(await createOperator({ directory: join(cwd, 'operator'), name: 'test' }), CHARTER);
});
afterAll(() => rmSync(cwd, { recursive: true }));

const rules = (...args: string[]) => presage(['rules', ...args], { cwd });
const lines = async (...args: string[]) => (await rules(...args)).out.trimEnd().split('\n');

describe('presage rules', () => {
  it.each(['charter.toml', 'presage.toml', 'operator/charter.pem'])('names the rules of %s', async (file) => {
    expect(await lines(file, 'https://shop.example/', '--header', 'Cookie: cart_1=secret')).toEqual([
      'rules: passed to the origin',
      '    bypass: true (session: cookie cart_*)',
      HEADER,
    ]);
  });

  it.each([
    [['/admin'], 'respond: 403 (office: from !10.0.0.0/8)'],
    [['/admin', '--from', '10.1.1.1'], 'lifetime: 10m (pages)'],
    [['/old/a?b=1'], 'location: /new/a?b=1 (rule-2)'],
    [['/img/a.png'], 'lifetime.200: 1d (images)'],
    [['/img/a.png'], 'lifetime.301: 10m (pages)'],
    [['/img/a.png', '--method', 'put'], 'path at the origin: /static/a.png'],
    [
      ['/', '--header', 'Authorization: a'],
      'bypass: true (pages: overrules the origin, and the request has Authorization)',
    ],
  ])('explains %j: %s', async ([path, ...options], line) => {
    expect(await lines('charter.toml', `shop.example${path}`, ...options)).toContain(`    ${line}`);
  });

  it('lists the rules of a file in their order', async () => {
    const { sites } = JSON.parse((await rules('charter.toml', '--json')).out);
    const names = sites[0].rules.map(({ name }: { name: string }) => name);
    expect(names).toEqual(['office', 'rule-2', 'session', 'images', 'pages', 'site']);
  });

  it('prints a preset, or applies it to a URL', async () => {
    expect((await rules('--preset', 'wordpress')).out).toBe(presetText('wordpress'));
    expect(await lines('--preset', 'wordpress', 'http://a/?s=1')).toContain(
      '    bypass: true (wordpress/action: query s)',
    );
  });

  it.each([
    [['wrong.toml'], 1, 'wrong.toml: site shop, rule pages: lifetime = "soon": expected a duration'],
    [['charter.toml', 'http://other.example/'], 1, 'the hosts are: shop.example'],
    [['charter.toml', 'shop.example/', '--from', 'me'], 1, '"me": expected an IP address'],
    [['--preset', 'joomla'], 2, 'wordpress'],
    [[], 2, 'expected either FILE or --preset'],
  ])('refuses %j', async (args, code, message) => {
    expect(await rules(...args)).toMatchObject({ code, err: expect.stringContaining(message) });
  });
});
