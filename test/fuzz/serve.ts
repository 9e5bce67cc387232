import { type IncomingMessage, ServerResponse } from 'node:http';
import { Edge } from '../../node/http/edge.ts';
import { variantOf, varyNames } from '../../node/http/semantics/vary.ts';
import type { Site } from '../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import { key16Of, type RegionId, type ResourceKey, type SiteId } from '../../protocol/core/ids.ts';
import type { Blobs } from '../../protocol/core/ports/blobs.ts';
import { seededRandom } from '../../protocol/core/ports/random.ts';
import type { Replica } from '../../protocol/core/replica.ts';
import { FetchTimes } from '../../protocol/placement/fetch-times.ts';
import { START } from '../property/consensus/decision/cluster.ts';
import { ampleMachine } from '../support/memory.ts';
import { MemoryIndex } from '../support/memory-index.ts';
import { CountingMetrics, StepClock, silentLog } from '../support/step-clock.ts';
import { virtualMarkers } from '../support/virtual-markers.ts';
import { mustHold } from './target.ts';

const KEY = 'shop.example/a' as ResourceKey;
const BODY = Buffer.from('body');
/** Number of event loop turns after which an incomplete response counts as hung. */
const TURNS_MAX = 1_000;

const site: Site = {
  id: 'shop' as SiteId,
  hosts: ['*'],
  origin: 'http://origin',
  secret: new Uint8Array(32),
  allow: ['*'],
  normalise: { dropParameters: [], sortParameters: false, ignoreQuery: false },
  private: false,
  shield: 'off',
  prefetch: true,
  cutOff: 'serve-stale',
};
const index = new MemoryIndex();
const metrics = new CountingMetrics();
const edge = new Edge(
  { name: 'pop', maxObjectBytes: 1_000, staleIfErrorSeconds: 3600 },
  {
    ...ampleMachine(),
    random: seededRandom(1),
    index,
    metrics,
    clock: new StepClock(),
    log: silentLog,
    site: () => site,
    observe: () => undefined,
    blobs: { peek: () => BODY } as Partial<Blobs> as Blobs,
    origin: {
      fetch: async () => {
        throw new PresageError('ORIGIN_UNREACHABLE');
      },
      conditionOf: () => 'well',
      canDial: () => true,
      share: () => undefined,
      close: async () => undefined,
    },
    markers: virtualMarkers(),
    fetchTimes: new FetchTimes(),
    demand: { speed: 1, now: () => START, at: (ms) => ms },
    prefetch: () => undefined,
    regionOf: () => 'eu' as RegionId,
  },
);

/** Serves a decoded replica through the edge, to check that its metadata is safe to send. */
export async function serve({ status, headers }: Pick<Replica, 'status' | 'headers'>): Promise<void> {
  index.touched.length = 0;
  index.replicas.clear();
  const names = varyNames(headers);
  const stored = await index.store(index.begin(KEY, key16Of(KEY, site.secret), site.id), {
    status,
    headers,
    variant: names === '*' ? '' : variantOf(names, () => []),
    content: 'ab'.repeat(32) as Replica['content'],
    size: BODY.length,
    tags: [],
    source: 'client',
    requestedAt: START,
    receivedAt: START,
  });
  const message = {
    method: 'GET',
    url: '/a',
    rawHeaders: ['Host', 'shop.example'],
    headers: {},
    // Loopback has no quotas, which would never refill with a clock that stands still.
    socket: { remoteAddress: '127.0.0.1' },
    httpVersionMajor: 1,
    httpVersionMinor: 1,
    complete: true,
    readableEnded: true,
  } as unknown as IncomingMessage;
  const response = new ServerResponse(message);
  edge.handle(message, response);
  for (let turn = 0; !response.writableEnded && turn < TURNS_MAX; turn += 1)
    await new Promise((resolve) => setImmediate(resolve));
  mustHold(response.writableEnded, 'the client waits forever');
  mustHold(response.statusCode >= 200, `the final status is ${response.statusCode}`);
  mustHold(names === '*' || index.get(stored!.key16).length > 0, 'the replica cannot be sent');
}
