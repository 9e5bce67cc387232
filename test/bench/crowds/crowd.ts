import { type Random, seededRandom } from '../../../protocol/core/ports/random.ts';

export const [KB, MB] = [1_000, 1_000_000];

/** Clients that behave alike. */
export interface Group {
  readonly clients: number;
  /** Number of /24 networks over which the clients are spread. */
  readonly networks: number;
  /** `http` is HTTP/1.1 without TLS. */
  readonly protocol: 'http' | 'https' | 'h2';
  /** Speed of each client, Mbit/s. Unlimited if absent. */
  readonly mbit?: number;
  /** Requests of each client, and how many of them it sends at a time. */
  readonly requests: number;
  readonly atOnce: number;
  readonly fileBytes: number;
  /** Number of different sets of files. With 1, all clients want the same. */
  readonly sets: number;
  /** `pages` are private, `writes` are POSTs, and `events` are streams that stay open for a while. */
  readonly wants: 'files' | 'pages' | 'writes' | 'events';
  readonly cookie?: 'analytics' | 'session';
  /** Whether the files are in the cache before the crowd comes. */
  readonly isWarm?: boolean;
  /** The clients arrive evenly between these two times, seconds. */
  readonly arrival: readonly [from: number, to: number];
}

/** A `thin` origin works on a few requests at a time. */
export interface OriginSpeed {
  readonly delayMs: number;
  readonly workers?: number;
}

export interface Crowd {
  readonly groups: readonly Group[];
  readonly origin: OriginSpeed;
  readonly memoryMiB: number;
  readonly pops: 1 | 2;
}

/** What one crowd may ask for, so that two cores play it in well under a minute. */
const BUDGET = {
  requests: 12_000,
  connections: 6_000,
  bytes: 500 * MB,
  clientSeconds: 10,
  originSeconds: 20,
};
/** Share of the crowds that has the largest size. Limits are reached there, so they are drawn more often. */
const LARGEST = { share: 0.1, clients: 6_000 };

const pick = <T>(random: Random, choices: readonly T[]): T => choices[random.uint32() % choices.length] as T;

function drawGroup(random: Random): Group {
  const spread = Math.round(10 * (LARGEST.clients / 10) ** Math.sqrt(random.float()));
  const clients = random.float() < LARGEST.share ? LARGEST.clients : spread;
  const protocol = pick(random, ['http', 'https', 'h2', 'h2'] as const);
  const wants = pick(random, [...Array<'files'>(7).fill('files'), 'pages', 'writes', 'events'] as const);
  const mbit = pick(random, [undefined, undefined, 20, 4, 1]);
  const mostBytes = Math.min(BUDGET.bytes / clients, (BUDGET.clientSeconds * (mbit ?? 1_000) * MB) / 8);
  const sizes =
    wants === 'files' ? [2 * KB, 20 * KB, 60 * KB, 250 * KB, 1.5 * MB, 12 * MB] : [2 * KB, 60 * KB];
  const fileBytes = pick(
    random,
    sizes.filter((size) => size <= mostBytes),
  );
  const wanted = wants === 'events' ? 1 : pick(random, [1, 6, 30, 60, 120]);
  const requests = Math.floor(Math.min(wanted, BUDGET.requests / clients, mostBytes / fileBytes));
  const connections = Math.floor(Math.min(pick(random, [1, 6, 50]), BUDGET.connections / clients));
  const cookie = wants === 'files' ? pick(random, [undefined, 'analytics', 'session'] as const) : 'session';
  return {
    clients,
    networks: pick(random, [1, Math.ceil(clients / 30), clients, clients]),
    protocol,
    ...(mbit && { mbit }),
    requests,
    atOnce: protocol === 'h2' ? requests : Math.min(requests, connections),
    fileBytes,
    sets: pick(random, [1, 1, Math.min(clients, 20), clients]),
    wants,
    ...(cookie && { cookie }),
    isWarm: wants === 'files' && random.float() < 1 / 3,
    arrival: [0, pick(random, [0, 1, 4])],
  };
}

/** Draws an origin that can serve the group within the budget. */
function drawOrigin(random: Random, { wants, clients, sets, requests, atOnce, isWarm }: Group): OriginSpeed {
  const kind = isWarm ? 'fast' : pick(random, ['fast', 'slow', 'thin'] as const);
  const longestMs = (1_000 * BUDGET.clientSeconds * atOnce) / requests;
  if (kind === 'fast') return { delayMs: 5 };
  if (kind === 'slow') return { delayMs: Math.floor(Math.min(longestMs, pick(random, [300, 2_000, 8_000]))) };
  const fetches = requests * (wants === 'files' ? sets : clients);
  const workers = pick(random, [4, 16]);
  return { workers, delayMs: Math.floor(Math.min(200, (1_000 * BUDGET.originSeconds * workers) / fetches)) };
}

const FEW = { protocol: 'h2', sets: 1, arrival: [2, 5] } as const;
/** A few people who have nothing to do with the crowd: one opens a page with new pictures, and ten place orders. */
export const BYSTANDERS: readonly Group[] = [
  { ...FEW, clients: 1, networks: 1, wants: 'files', requests: 30, atOnce: 30, fileBytes: 20 * KB },
  { ...FEW, clients: 10, networks: 10, wants: 'writes', requests: 1, atOnce: 1, fileBytes: 2 * KB },
];

export function drawCrowd(seed: number): Crowd {
  const random = seededRandom(seed);
  const group = drawGroup(random);
  return {
    groups: [group, ...BYSTANDERS],
    origin: drawOrigin(random, group),
    memoryMiB: pick(random, [512, 1_024, 2_048]),
    pops: pick(random, [1, 1, 2] as const),
  };
}

/** Describes the first group of a crowd, and its circumstances. */
export function describe({ groups: [group], origin, memoryMiB, pops }: Crowd): string {
  const { clients, networks, protocol, mbit, requests, atOnce, fileBytes, sets, wants, cookie } =
    group as Group;
  const state = `${group?.isWarm ? 'warm' : 'cold'} in ${sets} sets`;
  return [
    `${clients} clients in ${networks} networks within ${group?.arrival[1]} s`,
    `${protocol}${mbit ? ` at ${mbit} Mbit/s` : ''}${cookie ? `, ${cookie} cookie` : ''}`,
    `${requests} ${wants} of ${fileBytes / KB} KB, ${atOnce} at once${wants === 'files' ? `, ${state}` : ''}`,
    `origin ${origin.delayMs} ms${origin.workers ? ` with ${origin.workers} workers` : ''}`,
    `${pops} × ${memoryMiB} MiB`,
  ].join('; ');
}
