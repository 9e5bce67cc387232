import { afterEach, beforeEach, expect, it } from 'vitest';
import '../../../node/admin/monitor/overview.ts';
import { status } from '../../../node/admin/rpc/methods/status.ts';
import { printStatus } from '../../../node/admin/rpc/results/status.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import type { Fault } from '../cluster/draw.ts';
import { revocationsOf } from '../cluster/operator.ts';
import type { Tampering } from '../world/network.ts';
import type { SimulatedPop } from '../world/pop.ts';
import { CALL, openServices } from '../world/services.ts';
import { FILES, HOST, ServedCluster } from './world.ts';

let cluster: ServedCluster;
/** The PoP that gets the fault, `pop-2`. */
let victim: SimulatedPop;
let tamper: Tampering['gossip'];
const daemons = new Map<SimulatedPop, Awaited<ReturnType<typeof openServices>>>();

async function start(pops: readonly SimulatedPop[]): Promise<void> {
  await cluster.start(pops, 3_000);
  for (const pop of pops) daemons.set(pop, await cluster.finish(openServices(pop, () => undefined)));
}

beforeEach(async () => {
  tamper = (_, bytes) => [bytes];
  const same = (_: string, bytes: Uint8Array) => bytes;
  const network: Tampering = { gossip: (...message) => tamper(...message), request: same, reply: same };
  cluster = new ServedCluster({ shield: 'home' }, { lies: { network } });
  victim = cluster.pops[2];
  await start(cluster.pops);
  await cluster.pass(10_000);
});
afterEach(() => cluster.stop());

/** Returns the lines of `status` above its figures. */
async function verdictAt(pop: SimulatedPop): Promise<string> {
  const daemon = daemons.get(pop);
  if (!daemon) throw new Error('the PoP has not started');
  return printStatus(await cluster.finish(status.call({}, daemon, CALL))).split('\n\n')[0] ?? '';
}

async function browse(pop: SimulatedPop): Promise<void> {
  const requests = FILES.map((_, at) =>
    pop.request({ host: HOST, path: `/v1/${at}.bin`, address: `10.0.${at}.1` }),
  );
  await cluster.finish(Promise.all(requests));
}

async function restart(meanwhile = (): unknown => undefined): Promise<void> {
  victim.crash();
  meanwhile();
  await start([victim]);
}

function sever(from: number, to: number): void {
  cluster.network.links.blackHole(from, to);
  cluster.network.cut();
}

async function repeat(times: number, step: () => Promise<unknown>): Promise<void> {
  for (let turn = 0; turn < times; turn += 1) await step();
}

/** A PoP that joins has no fault, and one that is revoked is no member. The type demands a case for each other fault. */
const CASES: Record<
  Exclude<Fault, 'join' | 'revoke'> | 'crash loop' | 'silence' | 'failed actor',
  [RegExp, () => unknown]
> = {
  network: [
    /contact with pop-2 is lost again/,
    () => Object.assign(cluster.network.links.conditions, { loss: 0.3 }),
  ],
  partition: [/pop-2 does not respond/, () => [sever(2, 0), sever(2, 1)]],
  'one-way': [/pop-1: pop-2 cannot be reached/, () => sever(2, 1)],
  flapping: [
    /contact with pop-2 is lost again/,
    () =>
      repeat(3, async () => {
        sever(2, 1);
        await cluster.pass(7_000);
        cluster.network.links.mend();
        await cluster.pass(3_000);
      }),
  ],
  crash: [/pop-2 does not respond/, () => victim.crash()],
  torn: [/pop-2 came back/, () => restart()],
  'crash loop': [
    /contact with pop-2 is lost again/,
    () => repeat(3, () => restart().then(() => cluster.pass(5_000))),
  ],
  'slow-disk': [/pop-2: small writes to the disk take/, () => Object.assign(victim, { diskFactor: 600 })],
  'full-disk': [
    /pop-2: the disk has failed/,
    () => Object.assign(victim, { diskFails: true, diskError: 'STORE_FULL' }),
  ],
  damage: [
    /pop-2: stored data was damaged/,
    async () => {
      await browse(victim);
      await cluster.pass(10_000);
      for (const seed of FILES.keys()) victim.disk.damage(seededRandom(seed));
      // Damage shows only when it is read, and these responses are in memory.
      await cluster.finish(
        Promise.resolve(victim.running?.store.replicas.scrubber.scrub({ readsBlobs: true })),
      );
    },
  ],
  skew: [/pop-2: the clock is .* behind/, () => restart(() => Object.assign(victim, { skewMs: -3_000 }))],
  jump: [/pop-2: the clock is 5(.0)? s ahead/, () => Object.assign(victim, { skewMs: 5_000 })],
  'wrong-clock': [
    /pop-2: the clock is .* behind/,
    () => Object.assign(victim, { skewMs: -400 * 86_400_000 }),
  ],
  origin: [
    /affects .*pop-2/,
    async () => {
      cluster.origin.down = true;
      await repeat(4, () => browse(victim).then(() => cluster.pass(5_000)));
    },
  ],
  flood: [
    /pop-2: an internal queue/,
    () =>
      Array.from({ length: 9_000 }, () =>
        victim.running?.actors.forecaster.tell({ type: 'signals', signals: [] }),
      ),
  ],
  leave: [/pop-2 does not respond/, () => void victim.stop()],
  liars: [
    /pop-2 has sent invalid messages/,
    () => {
      tamper = (_, bytes) => [bytes, bytes.slice(1)];
    },
  ],
  silence: [
    /pop-2 is connected, but sends no reports/,
    () => {
      tamper = (topic, bytes) => (topic === 'report' ? [] : [bytes]);
    },
  ],
  'slow-peer': [
    /pop-2 is skipped/,
    () => {
      cluster.network.stall(victim.id, 60_000);
      return browse(cluster.pops[1]);
    },
  ],
  'lost-writes': [
    /pop-2: stored data was damaged/,
    async () => {
      const { actors, store, sites } = victim.running ?? expect.unreachable();
      const bodies = sites.all.flatMap(({ id }) =>
        store.purges.purgesFor(id, { kind: 'tag', tag: 'a' }, false),
      );
      await cluster.finish(
        actors.notices.ask<unknown>(
          (reply) => ({ type: 'issue', request: { kind: 'purge', bodies, wait: true }, reply }),
          9_000,
        ),
      );
      await restart(() => victim.database.loseNoticeBatches(1));
    },
  ],
  'failed actor': [/pop-2: a part of the daemon has failed/, () => cluster.fail(victim, 'releases')],
};

it.each(Object.entries(CASES))(
  'The status of another PoP names one with the fault %s within a minute',
  async (_, [expected, inject]) => {
    const [observer] = cluster.pops;
    expect(await verdictAt(observer)).toBe('No site fails.');
    const latest = observer.now + 59_000;
    await inject();
    while (observer.now < latest && !expected.test(await verdictAt(observer))) await cluster.pass(1_000);
    expect(await verdictAt(observer)).toMatch(expected);
  },
);

it('A revoked PoP says that it is alone, and the others do not miss it', async () => {
  cluster.pops[0].running?.network?.revoke(revocationsOf([victim.id]));
  await cluster.pass(30_000);
  expect(await verdictAt(victim)).toMatch(/pop-2 has no connection to pop-0/);
  expect(await verdictAt(cluster.pops[0])).toBe('No site fails.');
});

it('Faults that have ended are no longer named', async () => {
  for (const fault of ['flapping', 'flood'] as const) await CASES[fault][1]();
  await browse(victim);
  await cluster.pass(150_000);
  expect(await verdictAt(cluster.pops[0])).toBe('No site fails.');
});
