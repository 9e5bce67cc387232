import type { SeededDraws } from '../../world/random.ts';
import { digestOf } from '../editions.ts';
import { type Action, type File, KIB, MIB, PAGES, type Plot, type Read, type Step } from '../plot.ts';

// A *release* is a plot in which the clients of many PoPs want one new large file, so that the PoPs read it from each other.
// Something happens while they hand it over. The basic plot gives it its links, its origin and its limits.

const FILE = 1;
/** The sizes of clusters, each as often as it is listed. A seed with 30 PoPs takes as long as fifteen usual ones. */
const SIZES = [3, 3, 3, 3, 3, 3, 4, 4, 4, 4, 4, 4, 4, 4, 4, 5, 5, 5, 5, 5, 5, 6, 6, 6, 8, 8, 8, 12, 12, 30];

export function releaseOf({ seed, setup, files }: Plot, draws: SeededDraws): Plot {
  const pops = draws.pick(SIZES);
  const anyPop = () => draws.between(0, pops);
  // In a small cluster, the parent itself sends a file of up to 18 MiB.
  const size = pops > 5 ? draws.between(8 * MIB + KIB, 10 * MIB) : draws.between(15 * MIB, 27 * MIB);
  const isLayer = draws.chance(0.3);
  const file: File = {
    ...files[PAGES]!,
    size,
    extension: 'zip',
    validator: isLayer ? 'strong' : draws.pick(['strong', 'kept', 'kept', 'date']),
    ...(isLayer && { digest: digestOf(size) }),
  };
  let clients = 0;
  const visit = (atMs: number, pop: number, read: Partial<Read> = {}, copies?: number): Step => ({
    type: 'visit',
    atMs,
    pop,
    file: FILE,
    person: 'guest',
    clients: 1,
    apartMs: 0,
    client: clients++,
    networks: 1,
    ...(copies && { copies }),
    bytesPerMs: draws.pick([3_000, 50_000, 50_000]),
    reads: [{ afterMs: 0, ...read }],
  });
  const reads: Partial<Read>[] = [
    ...Array.from({ length: 6 }, () => ({})),
    { range: { start: 0 } },
    { range: { start: size >> 1 } },
    { leaves: { afterBytes: size >> 2 } },
    { pause: { afterBytes: 3 * MIB, ms: 6_000 } },
  ];
  const spreadMs = draws.pick([1, 50, 1_000, 4_000]);
  const handoverMs =
    setup.thinkMs + draws.between(0, spreadMs + size / setup.originBytesPerMs + 6 * setup.popMs);
  const ofChanges: Action[] = [
    { type: 'write', pop: anyPop(), file: FILE },
    { type: 'write', pop: anyPop(), file: FILE, isOfDirectory: true },
    { type: 'change', file: FILE, how: 'replace' },
  ];
  const incidents: Action[] = [
    ...(isLayer ? [] : ofChanges),
    { type: 'purge', pop: anyPop(), file: FILE, isSoft: draws.chance(0.3) },
    ...[0, anyPop()].map((pop): Action => ({ type: 'crash', pop, ms: draws.pick([200, 5_000]) })),
    { type: 'break', file: FILE, share: draws.pick([0.3, 0.6, 0.92]) },
  ];
  const steps = [
    ...Array.from({ length: pops }, (_, pop) => pop)
      .filter(() => draws.chance(0.9))
      .map((pop) => visit(draws.between(0, spreadMs), pop, draws.pick(reads))),
    ...Array.from({ length: draws.pick([0, 1, 1, 2]) }, () => draws.pick(incidents)).map((action) => ({
      ...action,
      atMs: action.type === 'break' ? 0 : handoverMs + draws.between(0, 300),
    })),
    visit(handoverMs + 1_000, anyPop()),
    // Another image has the same layer.
    visit(handoverMs + 40_000, anyPop(), {}, isLayer ? 1 : undefined),
  ];
  const { cutOff, second, responsesPerClient, originConnections, budgetBytes, ...kept } = setup;
  const nearMs = setup.originMs[0]!;
  return {
    seed,
    setup: {
      ...kept,
      pops,
      originMs: Array.from({ length: pops }, (_, pop) => nearMs + (pop === 0 ? 0 : setup.popMs + 10)),
      budgetBytes: 2_048 * MIB,
      ...(draws.chance(0.4) && { badRelay: { pop: anyPop(), how: draws.pick(['lies', 'crawls'] as const) } }),
    },
    files: [files[PAGES]!, file],
    steps: steps.sort((a, b) => a.atMs - b.atMs),
  };
}
