import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { CHECKOUT, Cluster, statusOf } from '../../compat/upgrade/cluster.ts';
import { until } from '../../e2e/daemon.ts';
import { drawBasicPlot } from '../../sim/rules/logins/draw.ts';
import { judge } from '../../sim/rules/logins/oracle/judge.ts';
import { type Caches, play } from '../../sim/rules/logins/play.ts';
import { hostOf, type Page, type Plot, type Step, siteTableOf } from '../../sim/rules/logins/plot.ts';
import { newRecording, type Recording, search } from '../../sim/rules/logins/record.ts';
import { hitsOf } from '../../sim/rules/logins/run.ts';
import { storyOf } from '../../sim/rules/logins/story.ts';
import { filesIn } from '../../support/files.ts';
import { installed } from '../../support/programs.ts';
import { startNginx } from '../real/programs/nginx.ts';
import { Stage } from '../real/stage.ts';
import { clientsOf, originOf } from './sockets.ts';

// Plays a plot of the world `logins` at the same time on three daemons, and on nginx as a mere proxy.
// The daemons add what the simulation lacks: sockets, parsers, HTTP threads and files. nginx tests the oracle.

/** Its plot has a sliced file, parents and a death. */
const SEED = 5371;
const SEEDS = process.env.LOGINS_SEEDS?.split(',').map(Number) ?? [SEED];
/** `http.threads` of each PoP. */
const THREADS = [1, 2, 2];
/** These depend on how fast the machine is, or on which PoP has sent a request, so only the simulation reports them. */
const TIMED =
  /^(?:stale: .* (?:expired|withdrawn)|lockout|stampede|failure: a request waits|effect: .* that it has not caused)/;
const PROXY = `proxy_http_version 1.1; proxy_set_header X-Forwarded-For $remote_addr; proxy_redirect off; gzip off;`;
const CACHE = 'proxy_cache all; proxy_cache_lock on;';
const ZONE = 'proxy_cache_path cache keys_zone=all:1m;';

/** Returns a page that is stored for longer than the test takes, and that differs for each member. */
const lastingLike = (page: Page): Page => ({
  ...page,
  path: '/lasting',
  logins: ['cookie'],
  guestStatus: 200,
  guestHeaders: { 'cache-control': 'max-age=600' },
  memberHeaders: { 'cache-control': 'max-age=600' },
  personal: ['body'],
  rule: {},
  thinkMs: 0,
  rotationMs: undefined,
  quota: undefined,
});

/** Slow spells and half of the pages are left out, because this process acts in two plays in real time. */
function plotOf(seed: number): Plot {
  const drawn = drawBasicPlot(seed, THREADS.length);
  const pages = drawn.pages.filter((_, index) => index % 2 === 0);
  const steps = drawn.steps.filter(
    ({ type, page }) => type === 'kill' || (type !== 'slow' && pages.includes(page)),
  );
  // All daemons reach the origin from one address, so it cannot refuse one of them.
  const plot = { ...drawn, steps, refusedPop: undefined, hasOcean: false };
  return { ...plot, pages: [...pages, lastingLike(drawn.pages.at(-1)!)] };
}

/** Lets a member and then a guest read the last page, at a PoP that survives. In a drawn plot, timing decides the order. */
async function readInTurn(recording: Recording, caches: Caches): Promise<void> {
  const { plot } = recording;
  const page = plot.pages.at(-1)!;
  const pop = plot.steps.some((step) => step.type === 'kill' && step.pop === 0) ? 1 : 0;
  for (const person of [
    { id: 248, pop, has: page.logins },
    { id: 249, pop, has: [] },
  ]) {
    const visit: Step = { type: 'visit', at: 0, page, person, method: 'GET', headers: {} };
    await play({ ...recording, plot: { ...plot, steps: [visit] } }, caches);
  }
}

const storiesOf = (recording: Recording): string =>
  judge(recording)
    .filter(({ what }) => !TIMED.test(what))
    .map((violation) => storyOf(recording, violation))
    .join('\n');

describe.runIf(process.platform === 'linux' && installed('nginx')).each(SEEDS)(
  'The drawn site with LOGINS_SEEDS=%i',
  (seed) => {
    const stage = new Stage();
    const plot = plotOf(seed);
    const [presage, proxy] = [newRecording(plot), newRecording(plot)];
    let startedAt = Number.POSITIVE_INFINITY;
    const now = () => performance.now() - startedAt;
    const originFor = async (recording: Recording) =>
      `http://127.0.0.1:${await stage.listen(originOf(recording, now))}`;

    async function nginxFor(recording: Recording, directives: string): Promise<Caches> {
      const location = `location / { proxy_pass ${await originFor(recording)}; ${directives} }`;
      const port = await startNginx(stage, location, ZONE);
      return {
        ...clientsOf(recording, now, () => `http://127.0.0.1:${port}`),
        purge: async () => false,
        kill: () => undefined,
      };
    }

    async function startCluster(): Promise<Cluster> {
      const origin = await originFor(presage);
      const cluster = new Cluster(stage.folder('cluster'), origin, THREADS.length);
      stage.defer(() => cluster.stop());
      await cluster.found(CHECKOUT);
      await cluster.sign(CHECKOUT, 2, { ...siteTableOf(plot, origin), zone: undefined });
      await cluster.start(
        THREADS.map(() => CHECKOUT),
        {
          flags: (pop) => [
            '--http-threads',
            String(THREADS[pop]),
            '--log-level',
            'debug',
            '--access-log',
            'json',
          ],
        },
      );
      for (const pop of cluster.pops)
        await until(
          'the PoPs are connected',
          async () => (await statusOf(pop)).peers.connected === THREADS.length - 1,
        );
      return cluster;
    }

    const cachesOf = ({ pops, ports }: Cluster): Caches => ({
      ...clientsOf(presage, now, (pop) => `http://${pops[pop]?.address}:${ports.http}`),
      async purge({ pop, isSoft }, what) {
        const target = 'tag' in what ? what : { prefix: `http://${hostOf(plot)}${what.path}` };
        const purging = pops[pop]?.daemon.rpc<{ complete: boolean }>('purge', {
          ...target,
          soft: isSoft,
          wait: true,
        });
        return (await purging?.catch(() => undefined))?.complete ?? false;
      },
      kill: (pop) => void pops[pop]?.daemon.stop('SIGKILL'),
    });

    beforeAll(async () => {
      const [cluster, passing] = await Promise.all([startCluster(), nginxFor(proxy, PROXY)]);
      startedAt = performance.now();
      await Promise.all([play(presage, cachesOf(cluster)), play(proxy, passing)]);
      // A cluster that stores nothing would pass, too. Most drawn pages expire in seconds, so a busy machine may see no hit.
      const hits = hitsOf(presage);
      await until('the lasting page is a hit', async () => {
        await readInTurn(presage, cachesOf(cluster));
        return hitsOf(presage) > hits;
      });
      await cluster.stop();
      for (const [pop, { daemon }] of cluster.pops.entries()) {
        for (const bytes of filesIn(daemon.dataDir)) search(presage, pop, 'disk', bytes);
        search(presage, pop, 'log', daemon.log());
      }
    });
    afterAll(() => stage.close());

    it('neither leaks nor fails through Presage', () => {
      expect(storiesOf(presage)).toBe('');
    });

    it('gives the oracle nothing to report without a cache', () => {
      expect(storiesOf(proxy)).toBe('');
    });

    it('leaks through the cache of nginx, which ignores credentials', async () => {
      const cache = newRecording(plot);
      await readInTurn(cache, await nginxFor(cache, PROXY + CACHE));
      expect(judge(cache).filter(({ what }) => what.startsWith('leak'))).not.toEqual([]);
    });
  },
);
