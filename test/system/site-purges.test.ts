import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { type Daemon, http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { startOrigin, type TestOrigin } from '../e2e/origin.ts';
import { installed } from '../support/programs.ts';

const HOST = 'www.example';
const CMS = '127.0.0.1';
/** Stands for a visitor behind a proxy on the machine of the CMS. */
const VISITOR = ['--header', 'X-Forwarded-For: 203.0.113.9'];

describe.runIf(installed('curl')).each(['1', '2'])(
  'Purges at the listener of a site, with %s threads',
  (threads) => {
    const directory = scratch(afterAll);
    let origin: TestOrigin;
    let pop: Daemon;
    beforeAll(async () => {
      origin = await startOrigin();
      pop = await startDaemon(directory, [
        '--origin',
        origin.url,
        ...['--http-warm', 'off'],
        '--purge-networks',
        CMS,
        '--http-threads',
        threads,
      ]);
    });
    afterAll(async () => {
      await pop.stop('SIGKILL');
      await origin.close();
    });

    const isHit = async (path: string) =>
      /; hit/.test(
        String((await http({ url: pop.ready.http + path, headers: { host: HOST } })).headers['cache-status']),
      );

    /** Sends the request twice, as a plugin with a persistent connection would, and returns both statuses. */
    async function send(line: string, ...options: string[]): Promise<string[]> {
      const [method = '', path] = line.split(' ');
      const url = `${pop.ready.http}${path}`;
      const common = ['--silent', '--write-out', '<%{http_code}>', '--header', `Host: ${HOST}`];
      const { stdout } = await promisify(execFile)('curl', [
        ...common,
        '--request',
        method,
        ...options,
        url,
        url,
      ]);
      return stdout.match(/(?<=<)\d+(?=>)/g) ?? [];
    }

    it.each([
      ['/a/1', 'PURGE /a/1', []],
      ['/b/1', 'BAN /b/*', []],
      ['/c/1', 'PURGE /', ['--header', 'Clear-Cache: true']],
    ])('removes %s by %s from a listed network', async (path, line, options) => {
      await until('it is stored', () => isHit(path));
      expect(await send(line, ...options)).toEqual(['200', '200']);
      expect(await isHit(path)).toBe(false);
    });

    it('accepts 40 purges of one prefix in a row, each with effect', async () => {
      for (let round = 0; round < 20; round += 1) {
        await until('it is stored', () => isHit('/category/1'));
        expect(await send('PURGE /category/(.*)')).toEqual(['200', '200']);
        expect(await isHit('/category/1')).toBe(false);
      }
    });

    it('refuses and logs a visitor, but accepts a token from anywhere', async () => {
      await until('it is stored', () => isHit('/d/1'));
      expect(await send('BAN /d/*', ...VISITOR)).toEqual(['405', '405']);
      expect(await send('PURGE /d/1', ...VISITOR, '--header', 'Fastly-Key: presage_wrong')).toEqual([
        '401',
        '401',
      ]);
      expect(await isHit('/d/1')).toBe(true);
      await expect.poll(() => pop.log()).toContain('203.0.113.9 is not in purge.networks');
      const { token } = await pop.rpc<{ token: string }>('token.create', { name: 'cms', site: 'default' });
      expect(await send('PURGE /d/1', ...VISITOR, '--header', `Fastly-Key: ${token}`)).toEqual([
        '200',
        '200',
      ]);
      expect(await isHit('/d/1')).toBe(false);
    });

    it('logs only some of many refusals', async () => {
      for (let round = 0; round < 30; round++) await send('BAN /e/*', ...VISITOR);
      const logged = () => pop.log().split('"path":"/e/*"').length - 1;
      await expect.poll(logged).toBeGreaterThan(0);
      expect(logged()).toBeLessThan(30);
    });
  },
);
