import { randomBytes } from 'node:crypto';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { type Interrupter, type Interruption, STEPS, startInterrupter } from '../acme/interrupter.ts';
import { httpsOf, type Pebble, startPebble } from '../acme/pebble.ts';
import { startResolver } from '../acme/resolver.ts';
import { type Daemon, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { freePort } from '../support/ports.ts';
import { installed } from '../support/programs.ts';

const NAME = 'www.example.test';
const HMAC_KEY = randomBytes(32).toString('base64url');
/** The steps from which on the order is on disk. */
const OPEN = STEPS.slice(STEPS.indexOf('finalize-order'));

describe.runIf(installed('pebble', 'openssl'))('An order at Pebble', () => {
  const directory = scratch(afterAll);
  let pebble: Pebble;
  let proxy: Interrupter;
  let pop: Daemon;
  let start: () => Promise<Daemon>;

  beforeAll(async () => {
    const resolver = await startResolver();
    resolver.hosts.set(NAME, '127.0.0.1');
    const httpPort = await freePort();
    pebble = await startPebble(directory, {
      dns: resolver.address,
      httpPort,
      badNonces: 0,
      externalAccounts: { ops: HMAC_KEY },
    });
    proxy = await startInterrupter(pebble);
    vi.stubEnv('NODE_EXTRA_CA_CERTS', pebble.listenerCertificate);
    vi.stubEnv('PRESAGE_DNS_RESOLVER', resolver.address);
    const file = join(directory, 'presage.toml');
    writeFileSync(
      file,
      `[acme]\ndirectory = "${proxy.directory}"\nacceptTerms = true\nexternalAccount = "account"\n` +
        `[[sites]]\nid = "www"\nhosts = ["${NAME}"]\norigin = "http://127.0.0.1:${await freePort()}"\ncertificate = "auto"\n`,
    );
    const listeners = ['--http', `http://127.0.0.1:${httpPort}`, '--http', 'https://127.0.0.1:0'];
    start = () =>
      startDaemon(join(directory, 'data'), [
        '--config',
        file,
        '--secrets-directory',
        directory,
        ...listeners,
      ]);
    pop = await start();
    return async () => {
      await pop.stop('SIGKILL');
      proxy.close();
      await pebble.stop();
      await resolver.close();
      vi.unstubAllEnvs();
    };
  }, 120_000);

  const renew = () => pop.rpc('certificate.renew', { site: 'www' });
  const serial = async () => (await pebble.handshake(httpsOf(pop), NAME)).serialNumber;

  async function expectOneCertificate(
    interruptions: Interruption[],
    order: () => Promise<unknown>,
  ): Promise<void> {
    const [issued, old] = [pebble.issued(), await serial()];
    proxy.planned.push(...interruptions);
    await order();
    // Pebble now and then reuses an authorization, and the order has no challenge.
    if (proxy.planned[0]?.step === 'chalZ') return expectOneCertificate([], order);
    await until('a new certificate is served', async () => (await serial()) !== old);
    expect([pebble.issued() - issued, proxy.planned]).toEqual([1, []]);
  }

  it('needs the secret of an external account, but only once', async () => {
    const file = join(directory, 'account');
    await expect(renew()).rejects.toThrow('is missing');
    expect(String((await pop.rpc<Result<'status'>>('status')).lacks)).toContain(file);
    writeFileSync(file, `ops:${randomBytes(32).toString('base64url')}\n`);
    await expect(renew()).rejects.toThrow(/external account/i);
    writeFileSync(file, `ops:${HMAC_KEY}\n`);
    await renew();
    await until('the certificate is served', async () => (await serial()) !== '');
    rmSync(file);
    await expectOneCertificate([], renew);
  });

  describe.each(STEPS)('yields one certificate if %s', (step) => {
    it.each([
      ['gets 503', false, 503],
      ['gets 404', false, 404],
      ['loses its response', true, undefined],
    ])('%s', (_, arrives, status) =>
      expectOneCertificate([{ step, arrives, act: async () => status }], renew),
    );

    it.runIf(OPEN.includes(step))('fails until the attempt is given up', () =>
      expectOneCertificate(Array(4).fill({ step, arrives: false, act: async () => 503 }), () =>
        expect(renew()).rejects.toThrow('503'),
      ),
    );

    it.each(step === 'finalize-order' ? [false, true] : [true])(
      'ends with kill -9 (request arrived: %s)',
      (arrives) => {
        const killed = Promise.withResolvers<unknown>();
        const act = async () => void killed.resolve(await pop.stop('SIGKILL'));
        return expectOneCertificate([{ step, arrives, act }], async () => {
          await renew().catch(() => killed.promise);
          if (proxy.planned.length > 0) return;
          pop = await start();
          if (!OPEN.includes(step)) await renew();
        });
      },
    );
  });
});
