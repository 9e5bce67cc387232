import { type Crowd, type Group, KB, MB } from './crowd.ts';

const group = (clients: number, more: Partial<Group>): Group => ({
  ...{ clients, networks: clients, protocol: 'h2', wants: 'files', sets: 1, arrival: [0, 0] },
  ...{ requests: 1, atOnce: more.requests ?? 1, fileBytes: 2 * KB },
  ...more,
});
const crowd = (memoryMiB: number, delayMs: number, ...groups: Group[]): Crowd => ({
  groups,
  origin: { delayMs },
  memoryMiB,
  pops: 1,
});
const PICTURES = { requests: 60, fileBytes: 60 * KB };
const VISITOR = group(1, { requests: 30, fileBytes: 20 * KB, arrival: [3, 3] });

/** Crowds that a limit has once turned away. */
export const NAMED = {
  pictures: crowd(1_024, 5, group(20, { ...PICTURES, mbit: 4, isWarm: true })),
  'personal-pictures': crowd(1_024, 5, group(20, { ...PICTURES, mbit: 4, wants: 'pages' })),
  deploy: crowd(1_024, 300, group(200, { requests: 60, fileBytes: 20 * KB })),
  'cold-cache': crowd(
    1_024,
    5,
    group(1_500, { protocol: 'http', requests: 4, atOnce: 1, sets: 1_500 }),
    group(50, { wants: 'writes', cookie: 'session', arrival: [3, 8] }),
  ),
  downloads: crowd(512, 5, group(1_000, { protocol: 'http', fileBytes: MB, mbit: 1, isWarm: true }), VISITOR),
  'build-farm': crowd(1_024, 5, group(30, { networks: 1, protocol: 'http', requests: 50, sets: 30 })),
  'slow-packages': crowd(1_024, 20_000, group(30, { networks: 1, protocol: 'http', requests: 5, sets: 30 })),
  campus: crowd(1_024, 3_000, group(2_500, { networks: 1, protocol: 'http' })),
  subscribers: crowd(2_048, 5, group(50, { requests: 90, wants: 'events' })),
} satisfies Record<string, Crowd>;
