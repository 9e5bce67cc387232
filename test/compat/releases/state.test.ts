import { Resolver } from 'node:dns/promises';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { openToken } from '../../../protocol/cluster/joining/invitation.ts';
import { type Daemon, http, scratch } from '../../e2e/daemon.ts';
import { execute } from '../../support/package.ts';
import { certificateAt, proofOf, watchedAt } from './features.ts';
import { pathOf, RELEASES, readFixture } from './fixtures.ts';
import { bodyOf, openOrigin, REFETCHED, type Version } from './origin.ts';
import { jsonOf, TODAY } from './program.ts';
import {
  decideTogether,
  flagsOf,
  get,
  isHit,
  MEMBERS,
  POPS,
  type PopName,
  type Request,
  type State,
  type Status,
} from './state.ts';

/** The agreement of this release cannot be converted, and starts again from the founders. */
const CONSENSUS_STARTS_AGAIN = '429bf85';

describe.each(RELEASES)('What %s stored', (release) => {
  const state: State = JSON.parse(readFixture(release, 'state.json'));
  const directory = scratch(afterAll);
  const operator = join(directory, 'operator');
  const keys = <T>(...args: string[]) => jsonOf<T>(TODAY, ['keys', ...args, '--dir', operator]);

  beforeAll(() =>
    execute('tar', ['--extract', '--file', pathOf(release, 'state.tar.gz'), '--directory', directory]),
  );

  it.each(Object.entries(state.documents))('%s has the same content', async (file, content) => {
    expect(await keys('show', join(operator, file))).toMatchObject(content);
  });

  it.runIf(state.invitation)('an invitation names its cluster', () => {
    expect(openToken(state.invitation!).cluster.name).toBe('example');
  });

  describe('on running PoPs', () => {
    const pops = {} as Record<PopName, Daemon>;
    const first = {} as Record<PopName, Status>;
    let rpcToken: string;
    let closeOrigin: () => void;

    /** Returns the version of the body that a PoP sends, or else its status. */
    async function versionAt(
      name: PopName,
      request: Request,
    ): Promise<{ version: Version | string; hit: boolean }> {
      const response = await get(pops[name], request);
      const { pathname } = new URL(request.url);
      const version = ([1, 2] as const).find((one) =>
        response.body.equals(bodyOf(pathname, one, request.headers?.['accept-language'])),
      );
      return {
        version: response.status === 200 && version ? version : `status ${response.status}`,
        hit: isHit(response) && !(REFETCHED in response.headers),
      };
    }

    beforeAll(async () => {
      rpcToken = readFileSync(join(directory, 'standalone/rpc.token'), 'utf8');
      const purged = state.pops.fra1.purged.map(({ url }) => new URL(url).pathname);
      closeOrigin = await openOrigin(state.port, ['/feed.xml', ...purged]);
      const { out: help } = await TODAY.run(['start', '--help']);
      const start = async (name: PopName) => {
        // History, announcements and short-lived records expire, so the PoPs start a minute after they stopped.
        const flags = flagsOf(name, directory, state.port, help);
        pops[name] = await TODAY.start(join(directory, name), flags, state.recordedAt + 60_000);
        first[name] = await pops[name].rpc<Status>('status');
      };
      await Promise.all(POPS.map(start));
    });

    afterAll(async () => {
      await Promise.all(Object.values(pops).map((pop) => pop.stop('SIGKILL')));
      closeOrigin();
    });

    it.each(POPS)('%s has its identity, demand history and agreement', (name) => {
      const { id, series, height } = state.pops[name];
      expect(first[name].pop).toBe(id);
      expect(first[name].demand.series).toBeGreaterThanOrEqual(series);
      if (release !== CONSENSUS_STARTS_AGAIN)
        expect(first[name].agreement.height).toBeGreaterThanOrEqual(height);
    });

    it('the cluster decides again', () => decideTogether([pops.fra1, pops.nyc1]));

    it.each(POPS)('%s serves its responses as hits, also for signed URLs and tokens', async (name) => {
      for (const request of state.pops[name].stored) {
        // These are fetched again: an old slice may be a member's, and an old variant has its cookie in clear.
        const isTainted = request.url.endsWith('/sliced') || request.headers?.cookie?.includes('lang=');
        // A preset may have opened this one to strangers, so the origin confirms it once.
        if (request.url.startsWith('http://preset.'))
          expect.soft((await versionAt(name, request)).version, request.url).toBe(1);
        expect
          .soft(await versionAt(name, request), request.url)
          .toMatchObject({ version: 1, ...(!isTainted && { hit: true }) });
      }
    });

    it('a signature or token opens no other path', async () => {
      for (const { url, headers = {} } of state.signed) {
        const other = Object.assign(new URL(url), { pathname: '/other' }).href;
        expect([401, 403]).toContain((await get(pops.fra1, { url: other, headers })).status);
      }
    });

    it.each(['fra1', 'standalone'] as const)('%s serves nothing that it had purged', async (name) => {
      for (const request of state.pops[name].purged)
        expect.soft((await versionAt(name, request)).version, request.url).toBe(2);
    });

    it('the PoP that was down learns of the purges', async () => {
      for (const request of state.pops.nyc1.purged)
        await expect
          .poll(async () => (await versionAt('nyc1', request)).version, { message: request.url })
          .toBe(2);
    });

    it('the announcement is upcoming', async () => {
      const name = new URL(state.announced).pathname.slice(1);
      await expect
        .poll(async () => JSON.stringify((await pops.fra1.rpc<{ upcoming: unknown }>('overview')).upcoming))
        .toContain(name);
    });

    it.runIf(release !== '429bf85')('DNS returns the TXT record', async () => {
      const resolver = new Resolver();
      resolver.setServers([pops.fra1.ready.dns!]);
      expect(await resolver.resolveTxt(state.textRecord.name)).toEqual([[state.textRecord.value]]);
    });

    it.runIf(state.purgeLog)('the list of purges is complete', async () => {
      const { purges } = await pops.fra1.rpc<{ purges: { target: string }[] }>('purges');
      expect(purges.map(({ target }) => target)).toEqual(state.purgeLog);
    });

    it.runIf(state.drainReason)('the drain continues', () => {
      expect(first.standalone.drain?.reason).toBe(state.drainReason);
    });

    it.runIf(state.features).each(MEMBERS)('%s has the automatic certificate', async (name) => {
      expect(await certificateAt(pops[name])).toBe(state.features?.certificate);
    });

    it.runIf(state.features)('the release has the same proof', async () => {
      const { id = '', proof } = state.features?.release ?? {};
      await expect.poll(() => proofOf(pops.fra1, id)).toBe(proof);
    });

    it.runIf(state.features)('the page that the watched index has gained is new', async () => {
      const newFiles = () =>
        Promise.all(MEMBERS.map(async (name) => (await watchedAt(pops[name]))?.newFiles));
      await expect.poll(newFiles).toContain(1);
    });

    it('the RPC token is valid', async () => {
      const headers = { authorization: `Bearer ${rpcToken.trim()}` };
      expect((await http({ url: `${pops.standalone.ready.rpc}/metrics`, headers })).status).toBe(200);
    });

    it.runIf(state.purgeToken)('the purge token is valid', async () => {
      const headers = { host: 'www.example.net', authorization: `Bearer ${state.purgeToken}` };
      expect((await http({ url: `${pops.fra1.ready.purge}/none`, method: 'PURGE', headers })).status).toBe(
        200,
      );
    });

    it.each(POPS)('%s finds no damaged record', async (name) => {
      expect(await pops[name].rpc('store.check')).toMatchObject({ damaged: 0, forbidden: 0 });
      const { errors } = await pops[name].rpc<Status>('status');
      expect(errors.filter(({ code }) => /^(STORE|WIRE)_/.test(code))).toEqual([]);
    });
  });

  it('a further revocation keeps the earlier one', async () => {
    expect(await keys('revoke', join(operator, 'nyc1.pem'))).toMatchObject({ version: 2, revoked: 2 });
  });
});
