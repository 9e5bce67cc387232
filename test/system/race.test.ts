import { beforeAll, describe, expect, it, vi } from 'vitest';
import { canRace, runPlan } from '../bench/race/isolation.ts';
import type { File, Request } from '../bench/race/loads/load.ts';
import type { Lane } from '../bench/race/plan.ts';
import { ALL_POPS, POPS, type World } from '../bench/race/worlds.ts';
import { quietEpochS } from '../e2e/cluster.ts';

const BESIDE_ORIGIN = 0;
const HOLDER = 1;
/** One PoP is beside the origin, and four are near each other, but so far away that a busy machine changes no choice. */
const WORLD: World = {
  pops: ['beside', 'holder', 'a', 'b', 'c'],
  between: ALL_POPS.map((from) => ALL_POPS.map((to) => (from === to ? 0 : from * to === 0 ? 1_100 : 30))),
  origin: [20, 500, 500, 500, 500],
};
const WARM_UP_MS = 13_000;
const SIZES = [8_000, 100_000, 500_000];

const files = new Map<string, File>();
function request(at: number, pop: number, path: string, size: number): Request {
  files.set(path, { size });
  return { at, pop, path, client: files.size };
}

/** Each PoP measures its way to the origin, and its connection then stays idle for more than five seconds. */
const WARM_UP = [
  ...[0, 2_000, 4_000].flatMap((at) => ALL_POPS.map((pop) => request(at, pop, `/${at}-${pop}`, 20_000))),
  // No similar URL is known yet, so no parent gets a copy.
  ...SIZES.map((size) => request(0, HOLDER, `/held-${size}`, size)),
];
/** On a busy machine, reading the counters at the end of the warm-up takes seconds. */
const START_MS = WARM_UP_MS + 5_000;
const NEW = ALL_POPS.map((pop) => request(START_MS, pop, `/new-${pop}`, 8_000));
const HELD_NEARBY = SIZES.map((size, n) => request(START_MS + 1_000, 2 + n, `/held-${size}`, size));
const HELD_FAR_AWAY = [request(START_MS + 2_000, BESIDE_ORIGIN, '/held-8000', 8_000)];
const FILM = '/films/new.mp4';
const VIRAL = ALL_POPS.filter((pop) => pop !== BESIDE_ORIGIN).map((pop) =>
  request(START_MS + 4_000, pop, FILM, 30_000),
);
/** Each child opens a body link with its first request, and does not wait for it. That takes a handshake and a request. */
const BODY_LINKS = VIRAL.length - 1;
const COUNTED = [...NEW, ...HELD_NEARBY, ...HELD_FAR_AWAY, ...VIRAL];

const namesOf = (requests: readonly Request[]) => requests.map(({ path, pop }) => `${path} by ${pop}`).sort();

function fetchesOf({ fetches }: Lane): string[] {
  const counted = fetches.filter(({ at }) => at >= WARM_UP_MS);
  return counted.map(({ path, site }) => `${path} by ${site}`).sort();
}

describe.runIf(canRace())('Misses across real distances', () => {
  let presage: Lane;
  let nginx: Lane;

  beforeAll(async () => {
    // Random audits, or peers that are late on a busy machine, would add requests.
    vi.stubEnv('PRESAGE_CLUSTER_AUDIT', '0');
    vi.stubEnv('PRESAGE_P2P_PATIENCE', '10s');
    const { lanes } = await runPlan({
      world: WORLD,
      load: { files, requests: [...WARM_UP, ...COUNTED] },
      warmUpMs: WARM_UP_MS,
      budget: 64 << 20,
      epochS: quietEpochS(),
      contenders: ['nginx', 'presage'],
      site: 'prefetch = false',
    });
    presage = lanes.presage!;
    nginx = lanes.nginx!;
  });

  it('deliver every byte', () => {
    for (const { samples } of [presage, nginx])
      expect(samples.filter(({ error }) => !error)).toHaveLength(WARM_UP.length + COUNTED.length);
  });

  it('take one exchange with the origin each with nginx', () => {
    expect(fetchesOf(nginx)).toEqual(namesOf(COUNTED));
    expect(nginx.traffic.origin.exchanges).toBe(COUNTED.length);
  });

  it("of small files go to the origin once, from the client's own PoP, unless a holder is nearer", () => {
    const direct = [...NEW, ...HELD_FAR_AWAY];
    expect(fetchesOf(presage).filter((name) => !name.startsWith(FILM))).toEqual(namesOf(direct));
    expect(presage.traffic.origin.exchanges).toBe(direct.length + 1);
  });

  it('take one call to a near holder, whatever their size', () => {
    expect(presage.calls.replica).toBe(HELD_NEARBY.length);
    expect(presage.traffic.transfer.exchanges).toBe(2 * BODY_LINKS);
  });

  it('collapse at a near parent only for a new file that may be large', () => {
    expect(presage.fetches.filter(({ path }) => path === FILM)).toHaveLength(1);
    // Each child asks once, and then offers its body link.
    expect(presage.calls.shield).toBe(VIRAL.length - 1 + BODY_LINKS);
  });

  it('find their connections open', () => {
    expect(presage.traffic.p2p.connections).toBe(0);
    expect(presage.traffic.transfer.connections).toBe(BODY_LINKS);
    // Two requests of one PoP may overlap on a busy machine.
    expect(presage.traffic.origin.connections).toBeLessThan(POPS / 2);
  });
});
