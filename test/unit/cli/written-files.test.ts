import { mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { afterAll, describe, expect, it } from 'vitest';
import { patternWarning } from '../../../node/admin/rpc/methods/purge.ts';
import { readPublished } from '../../../node/cli/simulation/published.ts';
import { explainConfig } from '../../../node/config/config.ts';
import { decodeWritten } from '../../../node/config/written-text.ts';
import { parseZoneFile } from '../../../node/dns/zones/file.ts';
import { linesOf } from '../../../node/ingest/logs/lines.ts';
import { openLog } from '../../../node/platform/log.ts';
import { ListReader } from '../../../protocol/replication/preload/list.ts';
import { presage } from '../../support/command.ts';

const cwd = mkdtempSync(join(tmpdir(), 'presage-written-'));
afterAll(() => rmSync(cwd, { recursive: true }));

function written(content: string | Buffer, name = 'presage.toml') {
  writeFileSync(join(cwd, name), content);
  return join(cwd, name);
}

const SITE = '[[sites]]\nid = "shop"\nhosts = ["*"]\norigin = "http://o"\n';

describe('A written file', () => {
  const text = 'a = "café €"\n';
  const utf16 = (marked: string) => Buffer.from(marked, 'utf16le');

  it.each([text, `\ufeff${text}`])('may be in UTF-8, with or without a mark', (marked) =>
    expect(decodeWritten(Buffer.from(marked))).toBe(text),
  );

  const OTHERS = [
    ['UTF-16', utf16(`\ufeff${text}`)],
    ['UTF-16 without a mark', utf16('a = 1\n')],
    ['lines that end in CR', Buffer.from(`# a\r${text}`)],
  ] as const;

  it.each([...OTHERS, ['Windows-1252', Buffer.from('a = "caf\xe9"\n', 'latin1')] as const])(
    'is refused by name in %s',
    async (_, content) => {
      const file = written(content);
      expect(() => explainConfig({ file })).toThrow(new RegExp(`${file}: .*save the file as UTF-8`));
      const lines = (await Readable.from(linesOf(Readable.from([content]), 'written')).toArray()).flat();
      expect(lines[0]).toEqual({ fault: expect.stringContaining('save the file as UTF-8') });
    },
  );

  it.each(OTHERS)('is no zone file in %s', (_, content) =>
    expect(() => parseZoneFile(content, 'a.test')).toThrow('save the file as UTF-8'),
  );

  it('is refused by its size before it is read', () => {
    const file = written('');
    truncateSync(file, 8 * 2 ** 30);
    expect(() => explainConfig({ file })).toThrow('the limit is 16');
  });

  it('names curly quotes as the cause of an error', () =>
    expect(() => explainConfig({ file: written('name = “fra1”') })).toThrow('curly quotes'));

  it('gets a warning for a path that only a shell understands', () =>
    expect(explainConfig({ file: written('dataDir = "~/presage"') }).warnings).toEqual([
      expect.stringContaining(`"~/presage" means ${cwd}/~/presage`),
    ]));

  it.each([['rules'], ['config', '--config']])('gets the warnings of its rules from %s', async (...args) => {
    const file = written(`${SITE}rules = [{ path = ["/é/.*"], cookie = ["a,b"], respond = 403 }]`);
    expect(await presage([...args, file], { cwd })).toMatchObject({
      code: 0,
      err: expect.stringContaining('warning: site shop, rule rule-1: cookie "a,b"'),
    });
  });

  it('takes further rules after a list', async () => {
    const file = written(`${SITE}rules = [{ bypass = false }]\n[[sites.moreRules]]\nlifetime = "1h"`);
    expect((await presage(['rules', file], { cwd })).out).toContain('rule-2: { lifetime = "1h" }');
  });
});

it('reads the checksums of OpenSSL 3', () => {
  const hash = 'ab'.repeat(32);
  const file = new ListReader('list:', 'https://a.example/').read(`SHA2-256(x.iso)= ${hash}`);
  expect(file).toEqual({ url: 'https://a.example/x.iso', hash });
});

it.each(['01.03.2026', '2026-02-30T08:00:00Z'])('refuses the time %s of a published file', (at) => {
  const file = written(JSON.stringify({ at, url: '/a', index: 'i', bytes: 1 }), 'published.jsonl');
  return expect(readPublished(file)).rejects.toThrow(':1: at: expected a time such as');
});

it.each([false, true])('logs no character that controls a terminal, readable: %s', (readable) => {
  let line = '';
  const write = (text: string) => {
    line = text;
  };
  openLog({ readable, destination: { write } }).warn('a\x9b', { reason: 'b\u202e' });
  expect(line).toMatch(/^[ -~]+\n$/);
});

it('names a no-break space in a zone file', () =>
  expect(() => parseZoneFile('www 60 IN\u00a0A 192.0.2.1\n', 'a.test')).toThrow('no-break space'));

it.each([
  ['url', 'a.test/images/*', true],
  ['prefix', 'a.test/images/*.png', true],
  ['prefix', 'a.test/images/.', true],
  ['prefix', 'a.test/images/', false],
] as const)('warns that the %s %s of a purge is no pattern: %s', (kind, target, warns) =>
  expect(patternWarning({ kind, target })?.includes('Did you mean --prefix a.test/images/?') ?? false).toBe(
    warns,
  ),
);
