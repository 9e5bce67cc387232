import { generateKeyPairSync } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { loadConfig } from '../../../node/config/config.ts';
import { EDGE_DEFAULTS, edgeOptions } from '../../../node/http/cache/context.ts';
import { Certificates, readTls } from '../../../node/http/tls/certificates.ts';
import { ONE, TWO } from '../../integration/http/certificates.ts';

let directory: string;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'presage-tls-'));
});
afterEach(() => rmSync(directory, { recursive: true }));

const put = (name: string, { certificate, key }: typeof ONE, ending = 'pem') => {
  writeFileSync(join(directory, `${name}.${ending}`), certificate);
  writeFileSync(join(directory, `${name}.key`), key);
};
const config = (toml: string) => {
  const file = join(directory, 'presage.toml');
  writeFileSync(file, toml);
  return loadConfig({ file, flags: {}, env: {}, cwd: directory });
};
const read = (toml: string) => readTls(config(toml));

describe('readTls', () => {
  it('reads a directory and uses its first certificate unless a default is configured', async () => {
    expect(await read('')).toBeUndefined();
    put('b', TWO, 'crt');
    put('a', ONE);
    const tls = await read('[http.tls]\ndirectory = "."');
    expect(tls?.certificate).toBe(ONE.certificate);
    const certificates = new Certificates(tls ?? ONE);
    expect(certificates.of('one.example')).toBeDefined();
    expect(certificates.of('TWO.example.')).toBeDefined();
    expect(certificates.of('a.one.example')).toBeUndefined();
    const both = await read('[http.tls]\ncertificate = "b.crt"\nkey = "b.key"\ndirectory = "."');
    expect([both?.certificate, both?.others?.length]).toEqual([TWO.certificate, 2]);
  });

  it.each([
    ['an empty directory', () => undefined, 'contains no certificate'],
    [
      'a key without a certificate',
      () => writeFileSync(join(directory, 'a.key'), ONE.key),
      'no matching a.pem',
    ],
    ['a mismatched key', () => put('a', { ...ONE, key: TWO.key }), 'a.key is not the key of'],
    [
      'a key of another type',
      () =>
        put('a', {
          ...ONE,
          key: String(generateKeyPairSync('ed25519').privateKey.export({ type: 'pkcs8', format: 'pem' })),
        }),
      'a.key is not the key of',
    ],
    ['an empty key', () => put('a', { ...ONE, key: '' }), 'a.key contains no private key'],
    [
      'a cut chain',
      () => put('a', { ...ONE, certificate: `${ONE.certificate}\n${TWO.certificate.slice(0, 200)}` }),
      'a.pem cannot be used',
    ],
    ['invalid PEM files', () => put('a', { certificate: 'x', key: 'y' }), 'a.pem contains no certificate'],
  ])('rejects %s', async (_, prepare, reason) => {
    prepare();
    await expect(read('[http.tls]\ndirectory = "."')).rejects.toMatchObject({
      code: 'CONFIG_INVALID',
      message: expect.stringContaining(reason),
    });
  });
});

describe('edgeOptions', () => {
  it('enables heuristic freshness only if it is configured', () => {
    const { backlogBytes: _backlog, loopId: _id, ...configurable } = EDGE_DEFAULTS;
    expect(edgeOptions(config(''), 'a')).toEqual({
      ...configurable,
      name: 'a',
      maxObjectBytes: 2 ** 30,
      staleIfErrorSeconds: undefined,
    });
    const configured = config('[http]\nheuristic = 0.1\nheuristicMax = "1h"\nstaleIfError = "0s"');
    expect(edgeOptions(configured, 'a')).toMatchObject({
      staleIfErrorSeconds: 0,
      heuristic: { fraction: 0.1, maxSeconds: 3600 },
    });
    expect(() => config('[http]\nheuristic = 2')).toThrow(/from 0 to 1/);
  });
});
