import { createHash } from 'node:crypto';
import { type ClientHttp2Session, connect } from 'node:http2';
import { text } from 'node:stream/consumers';
import { Client } from 'undici';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { standaloneNetwork } from '../../../node/cluster/standalone.ts';
import { PeerSources } from '../../../node/http/cluster/peers.ts';
import { Edge } from '../../../node/http/edge.ts';
import { createOrigin } from '../../../node/http/origins/client.ts';
import { variantOf } from '../../../node/http/semantics/vary.ts';
import { OfferValidator } from '../../../node/p2p/replication/offer-validator.ts';
import { Puller } from '../../../node/p2p/replication/puller.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { BlobHash, RegionId } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { FetchTimes } from '../../../protocol/placement/fetch-times.ts';
import {
  CATALOGUE_PROTOCOL,
  type CatalogueRow,
  SHARDS,
} from '../../../protocol/replication/catalogue/messages.ts';
import { REPLICA_OFFER, REPLICA_PROTOCOL } from '../../../protocol/replication/messages.ts';
import { SignatureVerifier } from '../../../protocol/replication/provenance/signature.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { audienceOf } from '../../support/audience.ts';
import { HOSTILE_METADATA, type Metadata } from '../../support/hostile-metadata.ts';
import { listenOn } from '../../support/listen.ts';
import { ampleMachine } from '../../support/memory.ts';
import { signedWith } from '../../support/signatures.ts';
import { virtualMarkers } from '../../support/virtual-markers.ts';
import { keyOf, resource, SITE, secretOf } from '../../unit/purge/invalidation/pops.ts';
import { ONE } from '../http/certificates.ts';
import { startOrigin } from '../http/origin.ts';
import { createOperator, realClock, startPop, until } from '../p2p/network/cluster.ts';
import { openPop, quiet, withDirectory } from '../purge/invalidation/pop.ts';

const HOST = 'a.example';
const BODY = Buffer.from('from the peer');
const CONTENT = createHash('sha256').update(BODY).digest('hex') as BlobHash;

const HONEST = 'ordinary fields';

/** One path for each kind of metadata and protocol. */
const pathOf = (what: string, protocol: string) => `/${protocol}/${encodeURIComponent(what)}`;
const PROTOCOLS = ['http1', 'http2'] as const;
type Protocol = (typeof PROTOCOLS)[number];

interface ClientResponse {
  readonly status: number;
  readonly body: string;
  readonly source: unknown;
}

let get: (protocol: Protocol, what: string) => Promise<ClientResponse>;
let refused: () => number;
let finish = async (): Promise<void> => undefined;

beforeAll(async () => {
  const started = Promise.withResolvers<void>();
  const ended = Promise.withResolvers<void>();
  const bed = withDirectory(async (directory) => {
    const operator = createOperator();
    const network = await startPop(operator, { privateKey: keyOf(1) });
    const hostile = await startPop(operator, { privateKey: keyOf(2), bootstrap: network.addresses() });
    const offers = offersOf(hostile.self);
    hostile.streams.handle(CATALOGUE_PROTOCOL, async () => ({
      kind: 'page' as const,
      incarnation: 1,
      upTo: 1,
      next: SHARDS,
      rows: offers.rows,
    }));
    hostile.streams.handle(REPLICA_PROTOCOL, async (_from, requests) =>
      requests.map(({ key16 }) => {
        const replica = offers.replicas.get(key16);
        return REPLICA_OFFER.encode(
          replica && {
            sentAt: Date.now(),
            replica,
            chunks: [CONTENT],
            body: BODY,
            receivers: [],
            signature: signedWith(keyOf(2), replica),
          },
        );
      }),
    );
    const { metrics, peers, streams } = network;
    const { transfers } = standaloneNetwork(network.self);
    const demand = { speed: 1, now: () => Date.now(), at: (real: number) => real };
    const scripted = await startOrigin((_request, response) => {
      response.writeHead(200, { 'cache-control': 'no-store', 'x-source': 'origin' }).end('from the origin');
    });
    const origin = createOrigin({}, { clock: realClock, log: quiet, metrics });
    const site: Site = {
      id: SITE,
      hosts: ['*'],
      origin: scripted.url,
      secret: secretOf(SITE)!,
      allow: ['*'],
      normalise: { dropParameters: [], sortParameters: false, ignoreQuery: false },
      private: false,
      shield: 'off',
      prefetch: true,
      cutOff: 'serve-stale',
    };
    const pop = await openPop(1, { directory, metrics, site, network: () => network });
    const audience = audienceOf('victim', { peers, nameOf: () => 'hostile' });
    const shared = {
      fetchTimes: new FetchTimes(),
      blobs: pop.blobs,
      demand,
      clock: realClock,
      log: quiet,
      metrics,
    };
    shared.fetchTimes.roundTripTo = () => 1;
    const puller = new Puller({
      maxWaitMs: 60_000,
      ...shared,
      index: pop.replicas,
      streams,
      peers,
      transfers,
      site: () => site,
      audience,
      maxObjectBytes: 1_000_000,
      offers: new OfferValidator({
        ...shared,
        sites: new Sites({ sites: [site] }),
        audience,
        nameOf: () => 'hostile',
        purges: pop.purges,
        versions: pop.replicas.catalogue.versions,
        signatures: new SignatureVerifier(),
      }),
    });
    // The peer would be skipped after three malformed offers, and the others would not be tested.
    puller.watchdog.skips = () => false;
    const edge = new Edge(
      { name: 'victim', maxObjectBytes: 1_000_000, staleIfErrorSeconds: 3600 },
      {
        ...ampleMachine(),
        random: seededRandom(1),
        ...shared,
        index: pop.replicas,
        origin,
        site: () => site,
        observe: () => undefined,
        markers: virtualMarkers(),
        cluster: {
          hasPeers: () => true,
          peers: new PeerSources({
            fetchTimes: shared.fetchTimes,
            puller,
            peers,
            replicas: pop.replicas,
            audience,
            reconciled: () => true,
          }),
        },
        prefetch: () => undefined,
        regionOf: () => 'home' as RegionId,
      },
    );
    const plain = await listenOn(edge);
    const secure = await listenOn(edge, ONE);
    const client = new Client(`http://127.0.0.1:${plain.port}`);
    const session = connect(`https://127.0.0.1:${secure.port}`, { rejectUnauthorized: false });
    session.on('error', () => undefined);
    get = (protocol, what) => {
      const path = pathOf(what, protocol);
      return protocol === 'http1' ? overHttp1(client, path) : overHttp2(session, path);
    };
    refused = () => metrics.total('pull_failures_total', { code: 'WIRE_SCHEMA' });
    await until('the offers are known', () =>
      offers.rows.every(
        ({ id }) => pop.replicas.catalogue.peers.holders(id.slice(0, 32) as never).length > 0,
      ),
    );
    started.resolve();
    await ended.promise;
    session.close();
    await client.close();
    await edge.close();
    await origin.close();
    await scripted.close();
    await Promise.all([hostile.close(), network.close()]);
    await pop.close();
  });
  finish = async () => {
    ended.resolve();
    await bed;
  };
  await Promise.race([started.promise, bed]);
});
afterAll(() => finish());

function offersOf(self: Replica['version']['pop']) {
  const rows: CatalogueRow[] = [];
  const replicas = new Map<string, Replica>();
  for (const [what, metadata] of Object.entries<Metadata>({ ...HOSTILE_METADATA, [HONEST]: {} }))
    for (const protocol of PROTOCOLS) {
      const { key, key16, site } = resource(HOST + pathOf(what, protocol));
      rows.push({ id: key16, held: { content: CONTENT, size: BODY.length, fence: new Map() } });
      const { status = 200, headers = [] } = metadata;
      const variant = variantOf([], () => [protocol === 'http2' ? 'https' : 'http']);
      replicas.set(key16, {
        key,
        key16,
        site,
        variant,
        status,
        content: CONTENT,
        size: BODY.length,
        tags: [],
        headers: [['cache-control', 'max-age=3600'], ['x-source', 'peer'], ...headers],
        requestedAt: Date.now(),
        receivedAt: Date.now(),
        fence: new Map(),
        source: 'client',
        version: { time: Date.now(), counter: 0, pop: self },
        group: 0,
        rules: 0,
      });
    }
  return { rows, replicas };
}

async function overHttp1(client: Client, path: string): Promise<ClientResponse> {
  const { statusCode, headers, body } = await client.request({
    method: 'GET',
    path,
    headers: { host: HOST },
  });
  return { status: statusCode, body: await body.text(), source: headers['x-source'] };
}

async function overHttp2(session: ClientHttp2Session, path: string): Promise<ClientResponse> {
  const stream = session.request({ ':path': path, ':authority': HOST });
  const headers = await new Promise<Record<string, unknown>>((resolve, reject) => {
    stream.once('response', resolve);
    stream.once('error', reject);
  });
  return { status: Number(headers[':status']), body: await text(stream), source: headers['x-source'] };
}

describe.each(PROTOCOLS)('Peer fill from a hostile peer, over %s', (protocol) => {
  it.each(Object.keys(HOSTILE_METADATA))('falls back to the origin if the offer has %s', async (what) => {
    const before = refused();
    for (let request = 0; request < 4; request += 1)
      expect(await get(protocol, what)).toEqual({ status: 200, body: 'from the origin', source: 'origin' });
    expect(refused()).toBe(before + 1);
  });

  it('serves an offered replica with valid metadata', async () => {
    for (let request = 0; request < 4; request += 1)
      expect(await get(protocol, HONEST)).toEqual({ status: 200, body: String(BODY), source: 'peer' });
  });
});
