import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { until } from '../../e2e/daemon.ts';
import { CHECKOUT, Cluster, type Pop, statusOf } from './cluster.ts';
import { bodyOf, Load, type Origin } from './load.ts';
import type { Report } from './report.ts';

/** Purges under load with each mix of releases. */
const MIXED_PURGES = 14;
/** Files that each PoP stores before the upgrade. Only that PoP's clients request them, and only twice. */
const keptAt = ({ name }: Pop): string[] =>
  Array.from({ length: 20 }, (_, index) => `/kept/${name}/${index < 3 ? 'large' : ''}${index}`);

const COUNT = 5;

/** Upgrades PoPs from the release in `old` to the checkout, one at a time. */
export async function rollingUpgrade(old: string, directory: string, origin: Origin, report: Report) {
  const cluster = new Cluster(directory, origin.url, COUNT);
  report.step('starting the cluster');
  await cluster.found(old);
  await cluster.start(Array(COUNT).fill(old));
  const { pops } = cluster;
  /** Returns a description of the response, unless it is a hit with the stored body. */
  const missOf = async (pop: Pop, path: string): Promise<string[]> => {
    const { headers, text } = await cluster.get(pop, path);
    const status = headers['cache-status'] ?? '';
    const isHit = text === bodyOf(path, 1) && /; hit/.test(status) && !/storing/.test(status);
    return isHit ? [] : [`${path}: ${text.length} characters, ${status}`];
  };
  await decideTogether(pops);
  report.step(`${COUNT} PoPs of the old release decide together`);
  await Promise.all(
    pops.flatMap((pop) =>
      keptAt(pop).map((path) =>
        until(`${path} is stored`, async () => (await missOf(pop, path)).length === 0),
      ),
    ),
  );
  report.step('each has stored its files');

  const load = new Load(cluster, origin);
  const lost: string[] = [];
  const errors: string[] = [];
  const collectErrors = async (pop: Pop) => {
    const found = (await statusOf(pop)).errors.filter(({ code }) =>
      /^(WIRE_|STORE_|PEER_INCOMPATIBLE)/.test(code),
    );
    errors.push(...found.map(({ code, count }) => `${pop.name}: ${count} × ${code}`));
  };
  try {
    for (const pop of pops) {
      await load.untilPurged(MIXED_PURGES);
      if (pop === pops[1]) await signCharter(cluster);
      await collectErrors(pop);
      load.stopping.add(pop);
      load.away.add(pop);
      const code = await pop.daemon.stop();
      if (code !== 0) errors.push(`${pop.name} exited with ${code}`);
      const missed = [...load.purged];
      pop.daemon = await cluster.launch(CHECKOUT, pop);
      load.stopping.delete(pop);
      await until(`${pop.name} is ready`, async () => (await statusOf(pop)).ready);
      load.require(pop, missed);
      // A PoP whose peers are late becomes ready without them, and revalidates meanwhile.
      await until(`${pop.name} has the purges of its peers`, async () =>
        (await statusOf(pop)).problems.every(({ code }) => code !== 'PURGES_UNRECONCILED'),
      );
      for (const path of keptAt(pop)) lost.push(...(await missOf(pop, path)));
      await decideTogether(pops);
      load.away.delete(pop);
      report.step(`${pop.name} runs ${(await statusOf(pop)).version}, and all decide the same`);
    }
    await report.eventually('all PoPs have the charter that was signed during the upgrade', async () =>
      (await Promise.all(pops.map(statusOf))).every(
        ({ agreement, lacks }) =>
          agreement?.charterVersion === 2 && !lacks.some((lack) => /charter/.test(lack)),
      ),
    );
    await load.untilPurged(MIXED_PURGES);
  } finally {
    await load.stop();
  }
  for (const pop of pops) await collectErrors(pop);
  await cluster.stop();

  const { requests, atStoppingPop, purges } = load.counts;
  const kept = COUNT * keptAt(pops[0]!).length;
  report.none(`failed requests of ${requests}, besides ${atStoppingPop} at a stopping PoP`, load.failed);
  report.none(`stale responses after ${purges} purges`, load.stale);
  report.none('purges that a running PoP did not acknowledge', load.unacknowledged);
  report.none(`of ${kept} responses from the old release are no hits`, lost);
  report.none('errors of messages, records or shutdowns', errors);
}

/** Waits until all PoPs vote in a new decision, and compute the same state for it. */
async function decideTogether(pops: readonly Pop[]): Promise<void> {
  const before = Math.max(
    ...(await Promise.all(pops.map(statusOf))).map(({ agreement }) => agreement?.height ?? 0),
  );
  await until('all PoPs decide together', async () => {
    const all = await Promise.all(pops.map(statusOf));
    const isAgreed = ({ mode, peers, agreement }: Result<'status'>) =>
      mode === 'agreed' &&
      peers.connected === pops.length - 1 &&
      agreement!.height > before &&
      agreement!.included === pops.length;
    return all.every(isAgreed) && new Set(all.map(({ agreement }) => agreement!.stateHash)).size === 1;
  });
}

/** Gives the only upgraded PoP a new charter. */
async function signCharter(cluster: Cluster): Promise<void> {
  const [first] = cluster.pops as [Pop];
  await cluster.sign(CHECKOUT, 2, { rules: [{ path: ['/unused/*'], harmlessHeaders: ['want-digest'] }] });
  cluster.installCharter(first);
  first.daemon.process.kill('SIGHUP');
}
