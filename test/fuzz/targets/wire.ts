import { CHECKS_PROTOCOL, countsOf } from '../../../protocol/admin/checks/messages.ts';
import { DOCUMENT_PROTOCOL } from '../../../protocol/cluster/charter/messages.ts';
import { STANDING_PROTOCOL } from '../../../protocol/cluster/charter/standing.ts';
import { admission } from '../../../protocol/cluster/membership/admission.ts';
import { CENSUS_PROTOCOL, censusDigest } from '../../../protocol/cluster/membership/census.ts';
import { verifyCertificate } from '../../../protocol/cluster/membership/certificate.ts';
import { FIRST_GENERATION } from '../../../protocol/cluster/membership/members.ts';
import { rawPublicKey } from '../../../protocol/cluster/membership/pop-key.ts';
import {
  CONSENSUS_TOPIC,
  type ConsensusMessage,
  decodeConsensus,
  encodeConsensus,
} from '../../../protocol/consensus/agreement/messages.ts';
import type { BlobHash, RegionId, ResourceKey, SiteId } from '../../../protocol/core/ids.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { encode } from '../../../protocol/core/wire/codec.ts';
import { ANNOUNCEMENT_TOPIC } from '../../../protocol/demand/announcement.ts';
import { PUBLICATION_PROTOCOL } from '../../../protocol/demand/publication.ts';
import { SUMMARY_TOPIC } from '../../../protocol/demand/summary.ts';
import { WATCH_PROTOCOL } from '../../../protocol/demand/watch.ts';
import { PURGE_ARCHIVE_PROTOCOL, PURGE_BATCH } from '../../../protocol/purge/invalidation/batch.ts';
import { PurgeSet } from '../../../protocol/purge/invalidation/purge-set.ts';
import { WRITES_PROTOCOL } from '../../../protocol/purge/invalidation/write-log.ts';
import {
  NOTICES_PROTOCOL,
  NOTICES_TOPIC,
  type NoticesReply,
} from '../../../protocol/purge/notices/messages.ts';
import { noticeSigner, signNotice, unverifiedOf } from '../../../protocol/purge/notices/notice.ts';
import { BURST_TOPIC } from '../../../protocol/replication/burst-report.ts';
import { DIGEST_PROTOCOL } from '../../../protocol/replication/catalogue/digests.ts';
import {
  CATALOGUE_PROTOCOL,
  CATALOGUE_TOPIC,
  type CatalogueDelta,
} from '../../../protocol/replication/catalogue/messages.ts';
import { variantId } from '../../../protocol/replication/catalogue/versions.ts';
import { CLIENT_HEADERS_PROTOCOL } from '../../../protocol/replication/client-headers.ts';
import { NAME_PROTOCOL, REPLICA_OFFER, REPLICA_PROTOCOL } from '../../../protocol/replication/messages.ts';
import { PARENT_NOTICE, PARENT_PROTOCOL } from '../../../protocol/replication/parent-messages.ts';
import { REMOVAL_PROTOCOL } from '../../../protocol/replication/removals.ts';
import { founder, genesis, key16, operator, START } from '../../property/consensus/decision/cluster.ts';
import { SIGNATURE } from '../../support/signatures.ts';
import { called, published } from '../cluster.ts';
import { serve } from '../serve.ts';
import { roundTrip, type Shape, type Target } from '../target.ts';

const shape: Shape = 'messagepack';
const [one, other] = [founder(1), founder(2)];
const digest = 'ab'.repeat(32);
const content = 'cd'.repeat(32) as BlobHash;
const signature = new Uint8Array(64).fill(7);
const bits = Uint8Array.of(5);
const region = 'eu' as RegionId;
const key = 'shop.example/a?b=c' as ResourceKey;
const fence = new Map([
  [one.pop, 3],
  [other.pop, 9],
]);

const certified = [Uint8Array.of(1, 2, 3), [[0, signature] as const]] as const;
const agreement: ConsensusMessage[] = [
  { kind: 'propose', height: 7, id: digest, length: 3, signature, body: Uint8Array.of(1, 2, 3) },
  { kind: 'propose', height: 7, id: digest, length: 3, signature, body: undefined },
  {
    kind: 'echo',
    height: 7,
    echoes: [
      [0, digest],
      [3, digest],
    ],
  },
  {
    kind: 'vote',
    height: 7,
    seq: 4,
    ready: bits,
    alternative: [[1, digest]],
    rounds: [[bits, bits, bits, bits]],
    decided: [bits, bits],
    commit: { hash: digest, signature },
  },
  { kind: 'sync', height: 7 },
  { kind: 'body-request', id: digest },
  { kind: 'body', id: digest, bytes: Uint8Array.of(1, 2, 3) },
  { kind: 'decision', headers: [certified], snapshot: Uint8Array.of(9), tip: certified, held: [7, 2] },
  { kind: 'join', operation: Uint8Array.of(1) },
];

const purges = new PurgeSet({ self: one.pop, secretOf: () => new Uint8Array(32) });
const [purge] = purges.purgesFor('shop' as SiteId, { kind: 'prefix', prefix: 'shop.example/' }, true);
const PROFILE = { release: '1.0.0', protocols: [], features: [] };
const notice = signNotice({ issuer: one.pop, seq: 12, body: purge! }, purges, noticeSigner(one.key));
const ids = ['00'.repeat(8), '11'.repeat(8)];
const noticeReplies: NoticesReply[] = [
  { type: 'push', acknowledged: ids },
  { type: 'compare', ids: new Map([[one.pop, ids]]), more: true, isSure: true },
  { type: 'fetch', notices: [unverifiedOf(notice)] },
];

const version = {
  content,
  size: 9,
  validator: '22'.repeat(8),
  stamp: { time: START, counter: 2, pop: one.pop },
};
const rows = [
  { id: variantId(key16(1), ''), held: { content, size: 9, fence }, version },
  { id: variantId(key16(2), '33'.repeat(8)), version },
  { id: variantId(key16(3), '') },
];
const delta: CatalogueDelta = { incarnation: START, after: 3, upTo: 6, rows };

export const replica: Replica = {
  key,
  key16: key16(1),
  site: 'shop' as SiteId,
  variant: 'accept-language\n=de\n',
  status: 200,
  headers: [
    ['content-type', 'text/html'],
    ['cache-control', 'max-age=60'],
  ],
  content,
  size: 9,
  requestedAt: START,
  receivedAt: START + 5,
  fence,
  tags: ['news'],
  version: version.stamp,
  source: 'plan',
  group: 0,
  rules: 0,
};
const inlined = {
  signature: SIGNATURE,
  receivers: [],
  sentAt: START,
  replica,
  chunks: [content],
  body: Uint8Array.of(1),
};

export const summary = SUMMARY_TOPIC.message.encode({
  pop: one.pop,
  sequence: 5,
  from: START,
  to: START + 30_000,
  requests: 90,
  bytes: 9_000,
  tail: { requests: 3, bytes: 100 },
  capacities: { storageBudgetMiB: 9, storageFreeMiB: 4, fillKiBps: 7, load: 2, state: 'up' },
  resources: [1, 2, 3].map((n) => ({
    key16: key16(n),
    site: 'shop' as SiteId,
    size: 1_000 * n,
    kind: n,
    group: n,
    clients: [n, 0] as const,
    regions: [
      { region, count: n, bytes: 1_024 * n },
      { region: 'us' as RegionId, count: 1, bytes: 1_024 },
    ],
  })),
  rateSums: [],
  coRequested: [[0, 1, 5]],
});

const certificateOf = (bytes: Uint8Array) => verifyCertificate(bytes, rawPublicKey(operator), genesis, START);

/** Messages of all topics and stream protocols. */
export const wireTargets: readonly Target[] = [
  {
    name: 'agreement',
    shape,
    seeds: agreement.map(encodeConsensus),
    maxBytes: 64 * 1024,
    run: (input) => roundTrip(decodeConsensus, encodeConsensus)(input) && published(CONSENSUS_TOPIC)(input),
  },
  {
    name: 'summary',
    shape,
    seeds: [summary],
    maxBytes: 64 * 1024,
    run: published(SUMMARY_TOPIC),
  },
  {
    name: 'rising',
    shape,
    seeds: [BURST_TOPIC.message.encode([{ key16: key16(1), size: 9, expected: 90 }])],
    run: published(BURST_TOPIC),
  },
  {
    name: 'announcement',
    shape,
    seeds: [
      ANNOUNCEMENT_TOPIC.message.encode([
        { key16: key16(1), at: START, expect: 100, region },
        { key16: key16(2), at: START, expect: 0, region: undefined },
      ]),
    ],
    run: published(ANNOUNCEMENT_TOPIC),
  },
  {
    name: 'notices-gossip',
    shape,
    seeds: [NOTICES_TOPIC.message.encode([unverifiedOf(notice), unverifiedOf(notice)])],
    run: published(NOTICES_TOPIC),
  },
  {
    name: 'notices-call',
    shape,
    seeds: [
      NOTICES_PROTOCOL.request.encode({ type: 'push', notices: [unverifiedOf(notice)] }),
      NOTICES_PROTOCOL.request.encode({
        type: 'compare',
        digest: [{ issuer: one.pop, count: 2, sum: '0f'.repeat(8) }],
      }),
      NOTICES_PROTOCOL.request.encode({ type: 'fetch', wanted: new Map([[one.pop, ids]]) }),
    ],
    run: called(NOTICES_PROTOCOL),
  },
  {
    name: 'notices-reply',
    shape,
    seeds: noticeReplies.map(NOTICES_PROTOCOL.reply.encode),
    run: roundTrip(NOTICES_PROTOCOL.reply.decode, NOTICES_PROTOCOL.reply.encode),
  },
  {
    name: 'catalogue-gossip',
    shape,
    seeds: [CATALOGUE_TOPIC.message.encode(delta)],
    maxBytes: 64 * 1024,
    run: published(CATALOGUE_TOPIC),
  },
  {
    name: 'catalogue-call',
    shape,
    seeds: [
      CATALOGUE_PROTOCOL.request.encode({ kind: 'log', incarnation: 4, after: 5 }),
      CATALOGUE_PROTOCOL.request.encode({ kind: 'page', shard: 7 }),
    ],
    run: called(CATALOGUE_PROTOCOL),
  },
  {
    name: 'catalogue-reply',
    shape,
    maxBytes: 256 * 1024,
    seeds: [
      CATALOGUE_PROTOCOL.reply.encode({ kind: 'log', more: true, ...delta }),
      CATALOGUE_PROTOCOL.reply.encode({ kind: 'page', incarnation: 4, upTo: 5, next: 6, rows }),
      CATALOGUE_PROTOCOL.reply.encode({ kind: 'lost' }),
    ],
    run: roundTrip(CATALOGUE_PROTOCOL.reply.decode, CATALOGUE_PROTOCOL.reply.encode),
  },
  {
    name: 'replica-request',
    shape,
    seeds: [
      REPLICA_PROTOCOL.request.encode([{ key16: key16(1), variant: undefined }]),
      REPLICA_PROTOCOL.request.encode([
        { key16: key16(1), variant: 'v', fetchOnBehalf: { key, site: replica.site } },
        { key16: key16(2), variant: undefined, damaged: 3 },
      ]),
    ],
    run: called(REPLICA_PROTOCOL),
  },
  {
    name: 'check-reports',
    shape,
    seeds: [
      CHECKS_PROTOCOL.reply.encode({
        rules: [
          {
            site: 'www',
            rule: 'pages',
            isTrial: true,
            counts: countsOf(() => 3),
            findings: [
              {
                cause: 'request',
                pattern: '/*',
                responses: 3,
                isProblem: false,
                traits: ['cookie lang'],
                parts: ['body'],
                examples: ['/a'],
              },
            ],
          },
        ],
      }),
    ],
    run: roundTrip(CHECKS_PROTOCOL.reply.decode, CHECKS_PROTOCOL.reply.encode),
  },
  {
    name: 'child-calls',
    shape,
    seeds: [
      PARENT_PROTOCOL.request.encode({
        id: 1,
        until: 9,
        request: {
          key,
          path: '/a',
          configHash: '',
          headers: [['accept', '*/*']],
          isBackground: false,
          stripped: { isPersonal: true, expected: { length: 3, fingerprint: '200' } },
        },
      }),
      PARENT_PROTOCOL.request.encode({ id: 1, until: 99 }),
    ],
    run: roundTrip(PARENT_PROTOCOL.request.decode, PARENT_PROTOCOL.request.encode),
  },
  {
    name: 'parent-notices',
    shape,
    seeds: [
      PARENT_NOTICE.encode({
        kind: 'head',
        status: 200,
        headers: [['etag', '"1"']],
        length: 3,
        framed: true,
        sharedForMs: 5,
        fence: new Map([[one.pop, 1]]),
      }),
      PARENT_NOTICE.encode({ kind: 'sources', pops: [one.pop] }),
      PARENT_NOTICE.encode({ kind: 'waited', connection: 0, origin: 300, collapsed: 0 }),
    ],
    run: roundTrip(PARENT_NOTICE.decode, PARENT_NOTICE.encode),
  },
  {
    name: 'replica-replies',
    shape,
    maxBytes: 64 * 1024,
    seeds: [REPLICA_PROTOCOL.reply.encode([REPLICA_OFFER.encode(undefined), 'CONTENT_FORBIDDEN'])],
    run: roundTrip(REPLICA_PROTOCOL.reply.decode, REPLICA_PROTOCOL.reply.encode),
  },
  {
    name: 'replica-offer',
    shape,
    maxBytes: 64 * 1024,
    seeds: [
      REPLICA_OFFER.encode(inlined),
      REPLICA_OFFER.encode({ ...inlined, body: 'token' }),
      REPLICA_OFFER.encode(undefined),
    ],
    run: async (input) => {
      const offered = REPLICA_OFFER.decode(input);
      if (offered) await serve(offered.replica);
      return offered?.chunks.length;
    },
  },
  {
    name: 'name-request',
    shape,
    seeds: [NAME_PROTOCOL.request.encode([key16(1), key16(2)])],
    run: called(NAME_PROTOCOL),
  },
  {
    name: 'client-headers',
    shape,
    seeds: [CLIENT_HEADERS_PROTOCOL.request.encode('example.net')],
    run: called(CLIENT_HEADERS_PROTOCOL),
  },
  {
    name: 'purge-archive',
    shape,
    seeds: [
      PURGE_ARCHIVE_PROTOCOL.request.encode({
        progress: new Map([[`${one.pop}.7`, 2]]),
        wanted: `${one.pop}.7`,
      }),
    ],
    run: called(PURGE_ARCHIVE_PROTOCOL),
  },
  {
    name: 'purge-batch',
    shape,
    seeds: [
      PURGE_BATCH.encode({
        issuer: one.pop,
        nonce: 7,
        number: 1,
        sites: ['0'.repeat(16)],
        lastSeq: START,
        purges: [
          {
            issuer: one.pop,
            seq: START,
            body: { target: { kind: 'url', site: '0'.repeat(16), scope: key16(1), length: 0 }, soft: false },
          },
        ],
      }),
    ],
    run: (bytes) => void PURGE_BATCH.decode(bytes),
  },
  {
    name: 'writes',
    shape,
    seeds: [
      WRITES_PROTOCOL.request.encode([{ site: 'shop' as SiteId, key16: key16(1), soft: false, ageMs: 9 }]),
    ],
    run: called(WRITES_PROTOCOL),
  },
  {
    name: 'digest',
    shape,
    seeds: [DIGEST_PROTOCOL.reply.encode({ files: 3, stores: 9, pages: [bits, bits] })],
    run: (bytes) => void DIGEST_PROTOCOL.reply.decode(bytes),
  },
  {
    name: 'removal',
    shape,
    seeds: [REMOVAL_PROTOCOL.request.encode(key16(1))],
    run: called(REMOVAL_PROTOCOL),
  },
  {
    name: 'publication',
    shape,
    seeds: [
      PUBLICATION_PROTOCOL.request.encode([
        { index: key, key, at: START, size: 9, predecessor: key, fields: [['accept', '*/*']] },
      ]),
    ],
    run: called(PUBLICATION_PROTOCOL),
  },
  {
    name: 'name-reply',
    shape,
    seeds: [NAME_PROTOCOL.reply.encode([[key16(1), key]])],
    run: roundTrip(NAME_PROTOCOL.reply.decode, NAME_PROTOCOL.reply.encode),
  },
  {
    name: 'watch-request',
    shape,
    seeds: [
      undefined,
      { inner: '', readAt: START, etag: '"a"', lastModified: '', revision: digest, names: bits },
    ].map((version) =>
      WATCH_PROTOCOL.request.encode({
        watch: { key, isHttps: true, usedAt: START, uploadedAt: 0, lists: ['main/binary-all/'] },
        readAt: START,
        version,
      }),
    ),
    run: called(WATCH_PROTOCOL),
  },
  {
    name: 'document-request',
    shape,
    seeds: [
      DOCUMENT_PROTOCOL.request.encode({ kind: 'charter', hash: digest }),
      DOCUMENT_PROTOCOL.request.encode({ kind: 'founders' }),
      DOCUMENT_PROTOCOL.request.encode({ kind: 'revocations', version: 4 }),
    ],
    run: called(DOCUMENT_PROTOCOL),
  },
  {
    name: 'document-reply',
    shape,
    seeds: [DOCUMENT_PROTOCOL.reply.encode(Uint8Array.of(1, 2)), DOCUMENT_PROTOCOL.reply.encode(undefined)],
    run: roundTrip(DOCUMENT_PROTOCOL.reply.decode, DOCUMENT_PROTOCOL.reply.encode),
  },
  {
    name: 'standing',
    shape,
    seeds: [
      STANDING_PROTOCOL.request.encode({
        standing: { charter: { version: 2, hash: digest }, charterSeen: 3, generation: FIRST_GENERATION },
        enclosed: { charter: Uint8Array.of(1, 2) },
      }),
    ],
    run: called(STANDING_PROTOCOL),
  },
  {
    name: 'census',
    shape,
    seeds: [
      CENSUS_PROTOCOL.request.encode({
        isReady: false,
        clones: [one.certificate.pop],
        digest: censusDigest([]),
      }),
    ],
    run: called(CENSUS_PROTOCOL),
  },
  {
    name: 'census-reply',
    shape,
    seeds: [
      CENSUS_PROTOCOL.reply.encode({ clones: [one.certificate.pop], pops: [[one.certificate.pop, 'fra1']] }),
    ],
    run: roundTrip(CENSUS_PROTOCOL.reply.decode, CENSUS_PROTOCOL.reply.encode),
  },
  {
    name: 'admission',
    shape,
    seeds: [encode([0, one.signed]), encode([1]), encode([2, 'ADMIT_EXPIRED'])],
    run: (input) =>
      admission('listener', other.signed, certificateOf, () => PROFILE).receive(input).accepted?.name,
  },
];
