import { expect, it } from 'vitest';
import { judge } from './oracles/judge.ts';
import { type File, KIB, MIB, PAGES, type Read, type Setup, type Step, type Visit } from './plot.ts';
import { simulate } from './simulation.ts';
import { storyOf } from './story.ts';

// Faults that have been seen, as written plots. Unlike a pinned seed, they survive a change of what is drawn.

const SETUP: Setup = {
  pops: 1,
  popMs: 20,
  originMs: [15, 45, 45],
  chunkMs: 20,
  originBytesPerMs: 4_000,
  thinkMs: 10,
  keepsAlive: true,
  credential: 'x-api-key',
  limits: {},
  site: {},
  budgetBytes: 4_096 * MIB,
};
const FILE: File = {
  size: 16 * MIB,
  extension: 'zip',
  validator: 'strong',
  lifetime: 3_600,
  hasRanges: true,
  isChunked: false,
  grows: false,
  audience: 'public',
  place: 'own',
};

const visit = (seconds: number, read: Partial<Read> = {}, more: Partial<Visit> = {}): Step => ({
  type: 'visit',
  atMs: 1_000 * seconds,
  pop: 0,
  file: 1,
  person: 'guest',
  clients: 1,
  apartMs: 10,
  client: 100 * seconds,
  networks: 16,
  bytesPerMs: 50_000,
  reads: [{ afterMs: 0, ...read }],
  ...more,
});
const part = (startMib: number, bytes: number) => ({
  range: { start: startMib * MIB, end: startMib * MIB + bytes },
});

interface Case {
  readonly setup?: Partial<Setup>;
  readonly file?: Partial<File>;
  readonly steps: Step[];
}

const CASES: Record<string, Case> = {
  'a write keeps size and ETag after a far range': {
    file: { validator: 'kept' },
    steps: [
      visit(0),
      visit(1, part(12, 4 * MIB)),
      { type: 'write', atMs: 10_000, pop: 0, file: 1 },
      visit(12, part(0, MIB)),
      visit(15),
    ],
  },
  'a file changes during a download, and a range gets the new one': {
    steps: [
      visit(0),
      { type: 'change', atMs: 500, file: 1, how: 'replace' },
      visit(1, part(15, MIB)),
      visit(10),
    ],
  },
  'a client reads the end of a download, and others follow': {
    steps: [visit(0), visit(1, part(15.9375, 64 * KIB)), visit(2), visit(3)],
  },
  'the origin breaks off near the end': {
    file: { size: 24 * MIB },
    steps: [{ type: 'break', atMs: 0, file: 1, share: 0.92 }, visit(0), visit(10)],
  },
  'a download outlasts its lifetime': { file: { lifetime: 1 }, steps: [0, 1, 2, 3].map((at) => visit(at)) },
  'other PoPs read the end of a stored archive': {
    setup: { pops: 3, originMs: [60, 90, 90], popMs: 2, chunkMs: 2, ownRequests: 'off' },
    file: { size: 40 * MIB },
    steps: [visit(0), ...[1, 2].map((pop) => visit(15 + pop, part(39.9375, 64 * KIB), { pop }))],
  },
  'a client reads a little, and waits': {
    setup: { originBytesPerMs: 100_000 },
    file: { size: 60 * MIB },
    steps: [visit(0, { pause: { afterBytes: KIB, ms: 20_000 }, leaves: { afterMs: 8_000 } })],
  },
  'a slowed viewer leaves a film': {
    setup: { originBytesPerMs: 25_000, limits: { bytesPerSecond: MIB } },
    file: { size: 200 * MIB, extension: 'mp4' },
    steps: [visit(0, { leaves: { afterMs: 3_000 } })],
  },
  'a key changes the bytes, but neither ETag nor length': {
    file: { audience: 'keyed' },
    steps: [0, 1, 2].map((at) => visit(2 * at, part(2 * at, 2 * MIB), { person: 'ann' })),
  },
  'a member reads beyond the preview of guests': {
    file: { audience: 'preview' },
    steps: [0, 1].map((at) => visit(2 * at, part(2 * at, 2 * MIB), { person: 'ann' })),
  },
  'the own server breaks off and loses a file that the mirror has with the same date': {
    setup: { second: 'mirror' },
    file: { extension: 'mp4', validator: 'date', place: 'both' },
    steps: [{ type: 'break', atMs: 0, file: 1, share: 0.5, cause: 'remove' }, visit(0), visit(5)],
  },
  'the ETag of the mirror has no quotes': {
    setup: { second: 'mirror' },
    file: { size: MIB, validator: 'unquoted', place: 'second', lifetime: 1 },
    steps: [visit(0), visit(4), visit(8)],
  },
  'slow viewers of films without a lifetime have all connections': {
    setup: { originConnections: 8, originBytesPerMs: 100_000, site: { lifetime: '1h' } },
    file: { size: 100 * MIB, extension: 'mp4', lifetime: 'unstated' },
    steps: [
      visit(0, { leaves: { afterMs: 70_000 } }, { clients: 8, copies: 1, bytesPerMs: 16 }),
      visit(5, {}, { file: PAGES }),
    ],
  },
  'a file expires at a PoP that cannot reach the origin': {
    setup: { pops: 2, cutOff: 1 },
    file: { size: 100 * KIB, lifetime: 10 },
    steps: [0, 15].map((at) => visit(at, {}, { pop: 1 })),
  },
  'a listener at 64 kbit/s reads a file in one piece': {
    setup: { originBytesPerMs: 100_000 },
    file: { size: 12 * MIB, validator: 'weak' },
    steps: [visit(0, {}, { bytesPerMs: 8 })],
  },
  'a listener at 64 kbit/s reads a passed file of one of two origins': {
    setup: { second: 'mirror' },
    file: { size: 11 * MIB, extension: 'mp4', hasRanges: false },
    steps: [{ type: 'shortage', atMs: 0, pop: 0, of: 'memory', ms: 40_000 }, visit(1, {}, { bytesPerMs: 8 })],
  },
  'an audit meets an origin that ignores ranges': {
    setup: { pops: 2, audit: 1, originMs: [2, 102], popMs: 90, site: { shield: 'home' } },
    file: { size: 9 * MIB, hasRanges: false },
    steps: [visit(0, part(8.9375, 64 * KIB), { pop: 1 }), visit(20, {}, { file: PAGES })],
  },
};

function play({ setup, file, steps }: Case) {
  const files = [
    { ...FILE, size: 10 * KIB, extension: 'png' as const },
    { ...FILE, ...file },
  ];
  return simulate({ seed: 1, setup: { ...SETUP, ...setup }, files, steps });
}

it.each(Object.entries(CASES))('no oracle objects if %s', async (_, written) => {
  const history = await play(written);
  expect(judge(history).map((violation) => storyOf(history, violation))).toEqual([]);
  expect(history.exchanges.some(({ takenBytes }) => takenBytes > 0)).toBe(true);
});

it('on a busy processor, a page and the start of a film go before long downloads, which keep moving', async () => {
  const busy = { type: 'shortage', atMs: 2_000, pop: 0, of: 'processor', ms: 12_000 } as const;
  const film = { size: 60 * MIB, extension: 'mp4' as const };
  const watched = { leaves: { afterMs: 12_000 } };
  const waitsBeside = async (clients: number) => {
    const history = await play({
      setup: { originBytesPerMs: 6_000 },
      file: film,
      steps: [
        busy,
        visit(1, watched, { clients, copies: 1 }),
        visit(5, {}, { file: PAGES }),
        visit(7, part(40, 2 * MIB)),
      ],
    });
    expect(judge(history).map((violation) => storyOf(history, violation))).toEqual([]);
    const downloads = history.exchanges.slice(0, clients);
    const takenAt = (ms: number) =>
      downloads.map(({ progress }) => progress.findLast(([at]) => at <= ms)![1]);
    const [early, late] = [takenAt(4_000), takenAt(12_000)];
    for (const [at, bytes] of late.entries()) expect(bytes - early[at]!).toBeGreaterThanOrEqual(3 * MIB);
    return history.exchanges.slice(clients).map(({ start, end }) => end - start);
  };
  const [alone, crowded] = [await waitsBeside(1), await waitsBeside(16)];
  expect(crowded).toHaveLength(2);
  for (const [at, ms] of crowded.entries()) expect(ms).toBeLessThan(1.5 * alone[at]!);
});

it('a range that came while memory was short makes no later one fetch the whole file', async () => {
  const { fetches } = await play({
    file: { size: 100 * MIB },
    steps: [
      { type: 'shortage', atMs: 0, pop: 0, of: 'memory', ms: 3_000 },
      visit(1, part(50, MIB)),
      visit(6, part(80, MIB)),
    ],
  });
  expect(new Set(fetches.map(({ status }) => status))).toEqual(new Set([206]));
});
