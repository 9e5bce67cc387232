import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { type Pull, Puller } from '../../../node/p2p/replication/puller.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import { key16Of, type PopId, type ResourceKey, type SiteId } from '../../../protocol/core/ids.ts';
import { type Blobs, CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { typedStreams } from '../../../protocol/core/ports/streams.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { FetchTimes } from '../../../protocol/placement/fetch-times.ts';
import { REPLICA_OFFER, REPLICA_PROTOCOL } from '../../../protocol/replication/messages.ts';
import { chunkOf, collect, manifestOf } from '../../contract/storage/blobs/contract.ts';
import { audienceOf } from '../../support/audience.ts';
import { openListedBlobs } from '../../support/blob-store.ts';
import { MemoryIndex } from '../../support/memory-index.ts';
import { SIGNATURE } from '../../support/signatures.ts';
import { CountingMetrics, StepClock, settled, silentLog } from '../../support/step-clock.ts';
import { writeChunk } from '../../support/write-chunk.ts';
import { popOf } from '../purge/invalidation/pops.ts';

const [NEAR, FAR, RECEIVER] = [popOf(1), popOf(2), popOf(4)];
const encryptionKey = new Uint8Array(32).fill(7);
const KEY = 'files.example/a' as ResourceKey;
const BODY = Buffer.alloc(CHUNK_BYTES * 2 + 1_000, 'a body of three chunks ');
const MANIFEST = manifestOf(BODY);
const OTHER = manifestOf(Buffer.alloc(CHUNK_BYTES * 2, 'another version '));
const site = { id: 'files' as SiteId, secret: new Uint8Array(32).fill(3), allow: ['*'] } as unknown as Site;
const key16 = key16Of(KEY, site.secret);
const replica: Replica = {
  key: KEY,
  key16,
  site: site.id,
  variant: '',
  status: 200,
  headers: [],
  tags: [],
  source: 'client',
  content: MANIFEST.hash,
  size: BODY.length,
  requestedAt: 1,
  receivedAt: 1,
  group: 0,
  rules: 0,
  version: { time: 1, counter: 0, pop: FAR },
  fence: new Map([[FAR, 0]]),
};

/** Behavior of a fake holder. By default, it offers the blob and sends correct chunks. */
interface Holder {
  readonly size?: number;
  readonly key?: ResourceKey;
  readonly manifest?: typeof MANIFEST;
  readonly receivers?: readonly PopId[];
  /** Bytes or an error instead of chunk `index`. */
  readonly chunk?: (
    index: number,
    signal: AbortSignal,
  ) => Promise<undefined> | Uint8Array | ErrorCode | undefined;
}

let directory: string;
let blobs: Blobs;
let fetched: (readonly [holder: PopId, index: number])[];
let damaged: (readonly [holder: PopId, chunk: number])[];
let metrics: CountingMetrics;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'presage-puller-'));
  [fetched, damaged, metrics] = [[], [], new CountingMetrics()];
  blobs = await openListedBlobs(
    { directory, budgetBytes: 2 ** 30, memoryBytes: 0, maxObjectBytes: 2 ** 27, encryptionKey },
    { log: silentLog, metrics, random: seededRandom(1) },
  );
});
afterEach(async () => {
  await blobs.close();
  await rm(directory, { recursive: true, force: true });
});

/** Pulls the blob from these holders, the nearest first. */
async function pull(holders: ReadonlyMap<PopId, Holder>, more: Partial<Pull> = {}, clock = new StepClock()) {
  const puller = new Puller({
    maxWaitMs: 200,
    index: new MemoryIndex(),
    blobs,
    clock,
    log: silentLog,
    audience: audienceOf('pop-here'),
    metrics,
    demand: { speed: 1, now: () => 2, at: (ms) => ms },
    fetchTimes: new FetchTimes(),
    streams: typedStreams({
      call: async (pop, _protocol, bytes) => {
        const [request] = REPLICA_PROTOCOL.request.decode(bytes);
        if (request?.damaged !== undefined) damaged.push([pop, request.damaged]);
        const { key = KEY, size = BODY.length, manifest = MANIFEST, receivers = [] } = holders.get(pop)!;
        if (pop === RECEIVER) expect(request?.arriving).toBe(true);
        const offered = { ...replica, key, size, content: manifest.hash };
        const body = `token-of-${pop.slice(-8)}`;
        const offer = {
          sentAt: 2,
          replica: offered,
          chunks: manifest.chunks,
          body,
          receivers,
          signature: SIGNATURE,
        };
        return REPLICA_PROTOCOL.reply.encode([REPLICA_OFFER.encode(offer)]);
      },
      handle: () => undefined,
    }),
    transfers: {
      permit: () => '',
      prepare: () => undefined,
      problem: () => undefined,
      receivers: async () => 0,
      async fetch(pop, token, chunk, signal) {
        expect(token).toBe(`token-of-${pop.slice(-8)}`);
        fetched.push([pop, chunk.index]);
        const sent = (await holders.get(pop)?.chunk?.(chunk.index, signal!)) ?? chunkOf(BODY, chunk.index);
        if (typeof sent === 'string') throw new PresageError(sent);
        await writeChunk(directory, encryptionKey, chunk, sent);
        return 1;
      },
    },
    peers: {
      self: popOf(3),
      connected: () => [...holders.keys()],
      roundTripMs: (pop) => (pop === FAR ? 90 : 1),
      watch: () => () => undefined,
    },
    site: () => site,
    offers: { unproven: new BoundedMap(1), begin: () => (_holder, offered) => offered },
    maxObjectBytes: 2 ** 27,
  });
  const known = [...holders.keys()].filter((pop) => pop !== RECEIVER);
  return puller.pull({ key16, source: 'client', ...more }, known);
}

const isWhole = async () => (await collect(blobs.read(MANIFEST.hash))).equals(BODY);

describe('Puller', () => {
  it('turns to the next holder if an offered blob does not start to arrive', async () => {
    const clock = new StepClock();
    const silent: Holder = {
      chunk: (index, signal) =>
        new Promise((_, reject) => {
          signal.addEventListener('abort', () => reject(new PresageError('CANCELLED')));
          if (index === 0) void clock.advance(3_000);
        }),
    };
    const found = await pull(
      new Map([
        [NEAR, silent],
        [FAR, {}],
      ]),
      { awaited: Promise.resolve() },
      clock,
    );
    await found?.stored;
    expect(await isWhole()).toBe(true);
  });

  it('assembles a blob from the chunks of the nearest holder', async () => {
    expect(
      await pull(
        new Map([
          [FAR, {}],
          [NEAR, {}],
        ]),
      ),
    ).toMatchObject({ replica: { content: MANIFEST.hash } });
    expect(fetched).toEqual([0, 1, 2].map((index) => [NEAR, index]));
    expect(await isWhole()).toBe(true);
  });

  it('reports no damage if a full store deletes the blob before its replica refers to it', async () => {
    const resume = blobs.resume.bind(blobs);
    blobs.resume = async (...manifest) => {
      const assembler = await resume(...manifest);
      return { ...assembler, finish: () => assembler.finish().then(() => blobs.delete(MANIFEST.hash)) };
    };
    expect(await pull(new Map([[NEAR, {}]]))).toBeUndefined();
    expect([...metrics.counts.keys()].filter((name) => name.startsWith('pull_failures'))).toEqual([
      'pull_failures_total CONTENT_MISSING',
    ]);
  });

  it.each(['absent', 'present'])(
    'rejects an offer with a wrong size when the blob is %s locally',
    async (state) => {
      if (state === 'present') await blobs.put(BODY);
      const byzantine: Holder = { size: BODY.length - 168 };
      expect(await pull(new Map([[NEAR, byzantine]]))).toBeUndefined();
      expect(
        await pull(
          new Map([
            [NEAR, byzantine],
            [FAR, {}],
          ]),
        ),
      ).toMatchObject({ replica: { size: BODY.length } });
    },
  );

  it('fetches a damaged chunk from another holder and reports it to the first', async () => {
    const corrupt: Holder = { chunk: (index) => (index === 1 ? Buffer.alloc(CHUNK_BYTES) : undefined) };
    expect(
      await pull(
        new Map([
          [NEAR, corrupt],
          [FAR, {}],
        ]),
      ),
    ).toMatchObject({ replica: { content: MANIFEST.hash } });
    expect(await isWhole()).toBe(true);
    expect(fetched).toContainEqual([FAR, 1]);
    await settled();
    expect(damaged).toEqual([[NEAR, 1]]);
    expect(metrics.counts.get('chunk_failures_total CONTENT_MISMATCH')).toBe(1);
  });

  it('uses another holder if the transfer port of the nearest cannot be reached', async () => {
    const closed: Holder = { chunk: () => 'TRANSFER_UNREACHABLE' };
    expect(
      await pull(
        new Map([
          [NEAR, closed],
          [FAR, {}],
        ]),
      ),
    ).toMatchObject({ replica: { content: MANIFEST.hash } });
    expect(await isWhole()).toBe(true);
  });

  it('fetches available chunks from a PoP that is still receiving the blob', async () => {
    const receiver: Holder = { chunk: (index) => (index === 1 ? undefined : 'CONTENT_MISSING') };
    const holders = new Map([
      [FAR, { receivers: [RECEIVER] }],
      [RECEIVER, receiver],
    ]);
    expect(await pull(holders)).toMatchObject({ replica: { content: MANIFEST.hash } });
    expect(await isWhole()).toBe(true);
    expect(fetched).toContainEqual([RECEIVER, 1]);
    expect(fetched.flatMap(([pop, index]) => (pop === FAR ? [index] : [])).sort()).toEqual([0, 2]);
    expect(metrics.counts.get('chunk_failures_total CONTENT_MISSING')).toBeUndefined();
  });

  it('does not fetch chunks from a holder of another version', async () => {
    const closed: Holder = { chunk: () => 'TRANSFER_UNREACHABLE' };
    const holders = new Map([
      [NEAR, closed],
      [FAR, { manifest: OTHER, chunk: () => 'CONTENT_MISSING' as const }],
    ]);
    expect(await pull(holders)).toBeUndefined();
  });

  it('resumes with the chunks that an earlier pull has fetched', async () => {
    const breaking: Holder = { chunk: (index) => (index === 1 ? 'PEER_TIMEOUT' : undefined) };
    expect(await pull(new Map([[NEAR, breaking]]))).toBeUndefined();
    fetched = [];
    expect(await pull(new Map([[NEAR, {}]]))).toMatchObject({ replica: { content: MANIFEST.hash } });
    expect(fetched).toEqual([[NEAR, 1]]);
  });

  it('returns before the blob is complete only if a client is waiting', async () => {
    const rest = Promise.withResolvers<undefined>();
    const slow: Holder = { chunk: (index) => (index === 0 ? undefined : rest.promise) };
    const awaited = Promise.withResolvers<void>();
    let isReturned = false;
    const pulling = pull(new Map([[NEAR, slow]]), { awaited: awaited.promise }).finally(() => {
      isReturned = true;
    });
    while (fetched.length < 3) await settled();
    expect(isReturned).toBe(false);
    awaited.resolve();
    const pulled = await pulling;
    expect(pulled?.replica.content).toBe(MANIFEST.hash);
    const reading = collect(blobs.read(MANIFEST.hash));
    expect(blobs.has(MANIFEST.hash)).toBe(false);
    rest.resolve(undefined);
    expect((await reading).equals(BODY)).toBe(true);
    expect(await pulled?.stored).toMatchObject({ content: MANIFEST.hash });
  });

  it('fails readers and stores nothing if the transfer breaks off', async () => {
    const breaking: Holder = { chunk: (index) => (index === 0 ? undefined : 'TRANSFER_UNREACHABLE') };
    const pulled = await pull(new Map([[NEAR, breaking]]), { awaited: Promise.resolve() });
    await expect(collect(blobs.read(MANIFEST.hash))).rejects.toMatchObject({ code: 'CONTENT_MISSING' });
    expect(await pulled?.stored).toBeUndefined();
  });
});
