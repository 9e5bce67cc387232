import { setTimeout as sleep } from 'node:timers/promises';
import { pulledBytes } from '../../system/video-cluster.ts';
import { mainThreadSeconds, runSeconds } from '../processes.ts';
import { median } from '../statistics.ts';
import { type File, inLanes, type RequestKind, type Waits } from './clients.ts';
import type { Cache, Contender, Way } from './contenders.ts';
import { cancel, countNewBytes, replicate } from './replicas.ts';

export const MIB = 1024 * 1024;
/** Most files of one round of replicas. */
const REPLICAS_MAX = 32;
/** A cache has settled once it uses less than `share` of a core for `ms`. The wait ends after `withinMs` anyway. */
const QUIET = { share: 0.05, ms: 120, withinMs: 4_000 };

export interface Case {
  readonly way: Way;
  readonly size: number;
  readonly kind: RequestKind;
}

/** Processor ms of all threads and of the main thread. */
interface Used {
  readonly all: number;
  readonly main: number;
}

/** What a cache has used for each new MiB. Only a member with clients has waits. */
export interface Cost extends Used, Partial<Waits> {
  /** The share of the bytes that a PoP got from the other one. It shows whether the files took their way. */
  readonly pulled?: number;
}

export type Costs = Readonly<Record<'member' | 'parent', Cost>>;

async function usedBy({ pid, pop }: Cache): Promise<Used> {
  const all = 1_000 * (await runSeconds(pid));
  return { all, main: pop ? 1_000 * (await mainThreadSeconds(pid)) : all };
}

/** Waits for the work that follows the last response. */
async function settle({ pid }: Cache): Promise<void> {
  const end = performance.now() + QUIET.withinMs;
  for (let before = await runSeconds(pid); performance.now() < end;) {
    await sleep(QUIET.ms);
    const now = await runSeconds(pid);
    if (1_000 * (now - before) < QUIET.share * QUIET.ms) return;
    before = now;
  }
}

/** Measures one cache. The PoP is asked for its counter outside the measured time. */
async function meterOf(cache: Cache, bytes: number) {
  const pulledBefore = cache.pop ? await pulledBytes(cache.pop) : 0;
  let before = usedBy(cache);
  return {
    start: () => (before = usedBy(cache)),
    async stop(): Promise<Cost> {
      const [from, to] = [await before, await usedBy(cache)];
      return {
        all: ((to.all - from.all) * MIB) / bytes,
        main: ((to.main - from.main) * MIB) / bytes,
        ...(cache.pop && { pulled: ((await pulledBytes(cache.pop)) - pulledBefore) / bytes }),
      };
    },
  };
}

/** Moves at least `mib` new MiB to each member. Returns the costs in the order of the contenders. */
export async function playRound(
  contenders: readonly Contender[],
  { way, size, kind }: Case,
  mib: number,
): Promise<Costs[]> {
  const count = Math.min(Math.ceil((mib * MIB) / size), way === 'replica' ? REPLICAS_MAX : Infinity);
  const players = contenders.map(({ parent, memberFor, newFile }) => ({
    parent,
    member: memberFor(way),
    files: Array.from({ length: count }, () => newFile(size, way)),
    waits: [] as Waits[],
    newBytes: countNewBytes(memberFor(way).pop),
  }));
  /** A lane begins its next file once all contenders have finished the last, so a drift of the machine hits them alike. */
  const downloadInStep = async (role: keyof Costs) => {
    await inLanes(count, (lane, index) =>
      Promise.all(
        players.map(async (player) =>
          player.waits.push(await player[role].clients.download(lane, player.files[index] as File, kind)),
        ),
      ),
    );
    await Promise.all(players.flatMap(({ member, parent }) => [member, parent].map(settle)));
  };
  if (way === 'replica') await downloadInStep('parent');
  const metered = await Promise.all(
    players.map(async (player) => {
      // Leave out what the member has already copied, because it has seen the demand at its parent.
      const bytes = count * size - player.newBytes();
      const [member, parent] = [await meterOf(player.member, bytes), await meterOf(player.parent, bytes)];
      return {
        ...player,
        start: () => Promise.all([member.start(), parent.start()]),
        async stop(): Promise<Costs> {
          const costs = await Promise.all([member.stop(), parent.stop()]);
          return { member: costs[0], parent: costs[1] };
        },
      };
    }),
  );
  if (way !== 'replica') {
    await Promise.all(metered.map(({ start }) => start()));
    await downloadInStep('member');
    return Promise.all(
      metered.map(async ({ stop, waits }) => {
        const { member, parent } = await stop();
        const middle = (field: keyof Waits) => median(waits.map((one) => one[field]));
        return { member: { ...member, startMs: middle('startMs'), endMs: middle('endMs') }, parent };
      }),
    );
  }
  // The rivals copy a file when they get a HEAD for it. They wait for the first PoP, so that all work at the same time.
  const firstPop = Promise.withResolvers<void>();
  if (!players.some(({ member }) => member.pop)) firstPop.resolve();
  const costs = await Promise.all(
    metered.map(async ({ member, parent, files, newBytes, start, stop }) => {
      if (member.pop)
        await replicate(member.pop, files, newBytes, () => firstPop.resolve(void start())).finally(
          firstPop.resolve,
        );
      else {
        await firstPop.promise.then(start);
        await inLanes(count, (lane, index) => member.clients.head(lane, files[index] as File));
      }
      await Promise.all([member, parent].map(settle));
      return stop();
    }),
  );
  // Download the replicas to compare their bytes. A PoP would also stop following announcements whose files nobody requests.
  await downloadInStep('member');
  for (const { member, files } of players) if (member.pop) await cancel(member.pop, files);
  return costs;
}
