import { generateKeyPairSync } from 'node:crypto';
import { mkdtemp, open, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { OfferedContent } from '../../../node/p2p/replication/content-transfer.ts';
import { serveReplicas } from '../../../node/p2p/replication/server.ts';
import { ReplicaSigner } from '../../../node/p2p/replication/signer.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { popIdOf } from '../../../protocol/cluster/membership/pop-key.ts';
import { key16Of, type PopId, type ResourceKey, type SiteId } from '../../../protocol/core/ids.ts';
import { rendezvous } from '../../../protocol/core/math/rendezvous.ts';
import { type Blobs, CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { typedStreams } from '../../../protocol/core/ports/streams.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { particularPart } from '../../../protocol/core/replica.ts';
import {
  NAME_PROTOCOL,
  offerIn,
  REPLICA_PROTOCOL,
  type ReplicaRequest,
} from '../../../protocol/replication/messages.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { audienceOf } from '../../support/audience.ts';
import { openListedBlobs } from '../../support/blob-store.ts';
import { MemoryIndex } from '../../support/memory-index.ts';
import { CountingMetrics, StepClock, settled, silentLog } from '../../support/step-clock.ts';
import { keyOf, popOf } from '../purge/invalidation/pops.ts';

const [FRIEND, OTHER_FRIEND, SELF] = [popOf(1), popOf(2), popOf(3)];
const STRANGER = 'stranger' as PopId;
const ARRIVING = 'films.example/arriving' as ResourceKey;
const BODY = Buffer.alloc(2 * CHUNK_BYTES, 'private film ');

let server: ReturnType<typeof serveReplicas>;
let directory: string;
let blobs: Blobs;
let obtained: string[];
/** The replica that this PoP is still fetching. */
let arriving: OfferedContent | undefined;
let ask: (from: PopId, protocol: string, request: Uint8Array) => Promise<Uint8Array>;
let replica: Replica | undefined;
let index: MemoryIndex;
const site: Site = {
  id: 'films' as SiteId,
  hosts: ['films.example'],
  origin: 'http://o',
  secret: new Uint8Array(32).fill(3),
  normalise: { dropParameters: [], sortParameters: false, ignoreQuery: false },
  allow: ['pop-friend'],
  private: true,
  shield: 'home',
  prefetch: true,
  cutOff: 'serve-stale',
};
const OPEN: Site = { ...site, id: 'www' as SiteId, hosts: ['www.example'], allow: ['*'], private: false };
const ELSEWHERE: Site = { ...OPEN, id: 'other' as SiteId, hosts: ['other.example'], allow: ['pop-stranger'] };

/** Returns a key that starts with `prefix`, for which `home` ranks first. */
function homedAt(home: PopId, prefix: string): ResourceKey {
  for (let n = 0; ; n += 1) {
    const key = `${prefix}${n}` as ResourceKey;
    if (rendezvous(key16Of(key, site.secret), [SELF, FRIEND, STRANGER])[0] === home) return key;
  }
}
const KEY = homedAt(SELF, 'films.example/a');
const key16 = key16Of(KEY, site.secret);

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'presage-supplier-'));
  const metrics = new CountingMetrics();
  blobs = await openListedBlobs(
    { directory, budgetBytes: 2 ** 30, memoryBytes: 0, maxObjectBytes: 2 ** 27 },
    { log: silentLog, metrics, random: seededRandom(1) },
  );
  index = new MemoryIndex();
  const ticket = index.begin(KEY, key16, site.id);
  const content = await blobs.put(BODY, { encrypted: true });
  const stored = await index.store(ticket, {
    variant: '',
    status: 200,
    headers: [],
    content,
    size: BODY.length,
    requestedAt: 1,
    receivedAt: 1,
    tags: [],
    source: 'client',
  });
  const self = popIdOf(generateKeyPairSync('ed25519').privateKey);
  const version = { time: 1, counter: 0, pop: self };
  replica = stored && (await index.adopt({ ...stored, version, fence: new Map([[self, 0]]) }));
  obtained = [];
  const handlers = new Map<string, (from: PopId, input: Uint8Array) => Promise<Uint8Array>>();
  ask = async (from, protocol, request) => handlers.get(protocol)!(from, request);
  const sites = new Sites({ sites: [site, OPEN, ELSEWHERE] });
  server = serveReplicas({
    index,
    blobs,
    transfers: {
      permit: (peer, content) => `${peer.slice(-8)} may fetch ${content.slice(0, 8)}`,
      fetch: async () => 0,
      prepare: () => undefined,
      problem: () => undefined,
      receivers: async () => 0,
    },
    clock: new StepClock(),
    demand: { speed: 1, now: () => 2, at: (ms: number) => ms },
    streams: typedStreams({
      call: async () => new Uint8Array(),
      handle: ({ name, id }, handler) =>
        void handlers.set(handlers.has(name) ? id : name, (from, input) =>
          handler(from, input, new AbortController().signal, async () => undefined),
        ),
    }),
    self: SELF,
    sites,
    signer: new ReplicaSigner({
      self: SELF,
      privateKey: keyOf(3),
      clock: new StepClock(),
      metrics,
      yieldTurn: settled,
    }),
    audience: audienceOf('pop-friend', {
      sites,
      nameOf: (peer) =>
        [FRIEND, OTHER_FRIEND, SELF].includes(peer)
          ? 'pop-friend'
          : peer === STRANGER
            ? 'pop-stranger'
            : undefined,
    }),
    keyOf: async (key) => (key === key16 ? { key: KEY, site: site.id } : undefined),
    arriving: (key) => (key === key16Of(ARRIVING, site.secret) ? arriving : undefined),
    isLocalOnly: () => false,
    isUncacheable: () => false,
    refresh: async (_site, { key }) => {
      obtained.push(key);
      return undefined;
    },
  });
});
afterEach(async () => {
  await blobs.close();
  await rm(directory, { recursive: true, force: true });
});

/** The replies to requests of a peer. */
const request = async (from: PopId, ...requests: ReplicaRequest[]) =>
  REPLICA_PROTOCOL.reply
    .decode(await ask(from, 'replica', REPLICA_PROTOCOL.request.encode(requests)))
    .map((reply) => (typeof reply === 'string' ? reply : offerIn(reply)));
const newest = { key16, variant: undefined };

describe('serveReplicas', () => {
  it('offers a private replica to a PoP that the site allows', async () => {
    expect(await request(FRIEND, newest)).toMatchObject([
      {
        replica: { key: KEY, content: replica?.content, size: BODY.length },
        body: `${FRIEND.slice(-8)} may fetch ${replica?.content.slice(0, 8)}`,
      },
    ]);
    expect(
      NAME_PROTOCOL.reply.decode(await ask(FRIEND, 'name', NAME_PROTOCOL.request.encode([key16]))),
    ).toEqual([[key16, KEY]]);
  });

  it('only renews the permits of transfers while it stops', async () => {
    await request(FRIEND, newest);
    await server.close(0);
    expect(await request(FRIEND, newest)).toMatchObject([{ replica: { key: KEY } }]);
    expect(await request(OTHER_FRIEND, newest)).toEqual([undefined]);
  });

  it('lists the other PoPs that are fetching the blob', async () => {
    expect(await request(FRIEND, newest)).toMatchObject([{ receivers: [] }]);
    expect(await request(FRIEND, newest)).toMatchObject([{ receivers: [] }]);
    expect(await request(OTHER_FRIEND, newest)).toMatchObject([{ receivers: [FRIEND] }]);
    expect(await request(FRIEND, newest)).toMatchObject([{ receivers: [OTHER_FRIEND] }]);
  });

  it('offers an incomplete replica only to allowed PoPs that accept one', async () => {
    const key = key16Of(ARRIVING, site.secret);
    arriving = {
      replica: { ...replica!, key: ARRIVING, key16: key },
      chunks: [replica!.content, replica!.content],
    };
    const wanted = { key16: key, variant: undefined };
    expect(await request(FRIEND, wanted)).toEqual([undefined]);
    expect(await request(FRIEND, { ...wanted, arriving: true })).toMatchObject([
      { replica: { key: ARRIVING } },
    ]);
    expect(await request(STRANGER, { ...wanted, arriving: true })).toEqual(['CONTENT_FORBIDDEN']);
  });

  it.each([STRANGER, 'unnamed' as PopId])(
    'reveals neither a private replica nor its key to the peer "%s"',
    async (peer) => {
      expect(await request(peer, newest)).toEqual(['CONTENT_FORBIDDEN']);
      expect(
        NAME_PROTOCOL.reply.decode(await ask(peer, 'name', NAME_PROTOCOL.request.encode([key16]))),
      ).toEqual([]);
    },
  );

  it('drops a blob only if a chunk that a peer reports is really damaged', async () => {
    const damaged = (chunk: number) => request(FRIEND, { ...newest, damaged: chunk });
    await damaged(1);
    expect(blobs.has(replica!.content)).toBe(true);
    const [name = ''] = (await readdir(directory, { recursive: true })).filter((path) =>
      path.endsWith('.sealed'),
    );
    const file = await open(join(directory, name), 'r+');
    await file.write(Buffer.alloc(10), 0, 10, CHUNK_BYTES + 500);
    await file.close();
    await damaged(0);
    expect(blobs.has(replica!.content)).toBe(true);
    await damaged(1);
    expect(blobs.has(replica!.content)).toBe(false);
  });

  it('does not offer a response that sets a cookie', async () => {
    await index.adopt({ ...replica!, headers: [['set-cookie', 'id=1']] });
    expect(await request(FRIEND, newest)).toEqual([undefined]);
  });

  it('revalidates only a replica that is older than the peer allows', async () => {
    const refresh = { key16, variant: '', fetchOnBehalf: { key: KEY, site: site.id } };
    expect(await request(FRIEND, { ...refresh, maxAgeMs: 1 })).toMatchObject([{ replica: { key: KEY } }]);
    expect(obtained).toEqual([]);
    await request(FRIEND, { ...refresh, maxAgeMs: 0 });
    expect(obtained).toEqual([KEY]);
  });

  it.each([
    ['belongs to a private site', homedAt(SELF, 'films.example/c'), OPEN, 'WIRE_ORIGIN'],
    ['belongs to no site', homedAt(SELF, 'metadata.internal/c'), OPEN, 'WIRE_ORIGIN'],
    ['is not canonical', homedAt(SELF, 'www.example/a/../../etc/x?y'), OPEN, 'WIRE_ORIGIN'],
    ['names a slice', homedAt(SELF, 'www.example/c#1.9000000.InYxIg'), OPEN, 'WIRE_ORIGIN'],
    ['has an invalid host', homedAt(SELF, 'www.example:@films.example/c'), OPEN, 'WIRE_ORIGIN'],
    ['may not be stored here', homedAt(SELF, 'other.example/c'), ELSEWHERE, 'CONTENT_FORBIDDEN'],
  ])('does not fetch for a peer if the key %s', async (_what, key, { id, secret }, code) => {
    const wanted = { key16: key16Of(key, secret), variant: undefined, fetchOnBehalf: { key, site: id } };
    expect(await request(STRANGER, wanted)).toEqual([code]);
    expect(obtained).toEqual([]);
  });

  it('does not fetch from the origin for a PoP that the site does not allow', async () => {
    const other = homedAt(SELF, 'films.example/b');
    const fetchOnBehalf = { key: other, site: site.id };
    const wanted = { key16: key16Of(other, site.secret), variant: undefined, fetchOnBehalf };
    expect(await request(STRANGER, wanted)).toEqual(['CONTENT_FORBIDDEN']);
    expect(obtained).toEqual([]);
    await request(FRIEND, { ...wanted, variant: '', maxAgeMs: 0 });
    expect(obtained).toEqual([other]);
  });

  it('does not request a URL for the client of a PoP without claims, which would spend a one-time link', async () => {
    const key = homedAt(SELF, 'films.example/confirm');
    const fetchOnBehalf = { key, site: site.id };
    expect(
      await request(FRIEND, { key16: key16Of(key, site.secret), variant: undefined, fetchOnBehalf }),
    ).toEqual([undefined]);
    expect(obtained).toEqual([]);
  });

  it('does not offer a particular variant', async () => {
    const variant = particularPart('0a1b');
    await index.adopt({ ...replica!, variant });
    expect(await request(FRIEND, { key16, variant })).toEqual([undefined]);
  });
});
