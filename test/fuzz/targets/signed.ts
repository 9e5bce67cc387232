import { createHash } from 'node:crypto';
import * as v from 'valibot';
import { decodeCertificateFile, encodeCertificateFile } from '../../../node/cluster/files.ts';
import { OrderVerifier, signOrder } from '../../../protocol/admin/operator/orders.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { encodeCharter, openCharter } from '../../../protocol/cluster/charter/document.ts';
import { Geography } from '../../../protocol/cluster/charter/geography.ts';
import { issueTerms, openTerms } from '../../../protocol/cluster/charter/terms.ts';
import { inspectCertificate } from '../../../protocol/cluster/membership/certificate.ts';
import { issueDelegation, openDelegation } from '../../../protocol/cluster/membership/delegation.ts';
import {
  type EnvelopeKind,
  openEnvelope,
  signEnvelope,
} from '../../../protocol/cluster/membership/envelope.ts';
import { issueFounders, verifyFounders } from '../../../protocol/cluster/membership/founders.ts';
import { decodeCluster, encodeCluster } from '../../../protocol/cluster/membership/genesis.ts';
import { signPeerRecord, verifyPeerRecord } from '../../../protocol/cluster/membership/peer-record.ts';
import { rawPublicKey, verifyByPop } from '../../../protocol/cluster/membership/pop-key.ts';
import { issueRevocations, verifyRevocations } from '../../../protocol/cluster/membership/revocation.ts';
import type { RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { decode, encode } from '../../../protocol/core/wire/codec.ts';
import { bytes } from '../../../protocol/core/wire/schemas.ts';
import { PurgeSet } from '../../../protocol/purge/invalidation/purge-set.ts';
import {
  noticeSigner,
  readNotice,
  signNotice,
  verifyNotice,
} from '../../../protocol/purge/notices/notice.ts';
import { TextRecords } from '../../../protocol/routing/text-record.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { founder, foundersOf, genesis, operator, START } from '../../property/consensus/decision/cluster.ts';
import { bytesOf, roundTrip, type Shape, type Target, textOf } from '../target.ts';

const shape: Shape = 'messagepack';
const operatorKey = rawPublicKey(operator);
const pop = founder(1, { addressesV4: ['192.0.2.1'], addressesV6: ['2001:db8::1'], expiry: 2 ** 52 });
const region = 'eu' as RegionId;

const charter: Charter = {
  version: 3,
  cluster: 'fuzz',
  epochMs: 30_000,
  horizonMs: 3_600_000,
  committee: 13,
  regions: [region, 'us' as RegionId],
  distances: { eu: { us: 90, eu: 5 }, us: { eu: 90 } },
  networks: [{ cidr: '10.0.0.0/8', region }],
  countries: { DE: region },
  defaultRegion: region,
  sites: [
    {
      id: 'shop' as SiteId,
      hosts: ['shop.example'],
      origin: 'http://origin.example',
      zone: 'cdn.example',
      secret: new Uint8Array(32).fill(3),
      allow: ['*'],
      private: true,
      shield: 'home',
      cutOff: 'revalidate',
      normalise: { dropParameters: ['utm_*'], sortParameters: true, ignoreQuery: false },
      accessKeys: [{ id: 'k1', secret: new Uint8Array(32).fill(4) }],
    },
  ],
};

const certificate = pop.signed;
const revocations = issueRevocations(
  { genesis, version: 4, revoked: [{ pop: pop.pop, at: START, reason: 'lost' }] },
  operator,
);
const founders = issueFounders(
  foundersOf(3).map(({ signed }) => signed),
  genesis,
  operator,
);
const terms = issueTerms(
  { version: 3, hash: 'ab'.repeat(32), epochMs: 30_000, committee: 13 },
  genesis,
  operator,
);
const card = signPeerRecord(
  certificate,
  START,
  {
    addresses: ['/ip4/192.0.2.1/tcp/4001'],
    version: '1.2.3',
    transfer: { fingerprint: 'ab'.repeat(32), addresses: ['/ip4/192.0.2.1/tcp/4002'] },
  },
  pop.key,
);
const document = encodeCharter(charter, genesis, operator);
/** Wire format of a charter: `[terms, document]`. */
const PARTS = { name: 'charter', maxBytes: 1 << 20, schema: v.strictTuple([bytes(1 << 20), bytes(1 << 20)]) };

type Open = (sealed: Uint8Array) => unknown;
const opened: Readonly<
  Record<string, readonly [domain: string, sealed: Uint8Array, maxBytes: number, open: Open]>
> = {
  certificate: [
    'certificate',
    certificate,
    2_048,
    (sealed) => inspectCertificate(sealed, operatorKey, genesis),
  ],
  revocations: [
    'revocation',
    revocations,
    32_768,
    (sealed) => verifyRevocations(sealed, operatorKey, genesis),
  ],
  founders: ['founders', founders, 32_768, (sealed) => verifyFounders(sealed, operatorKey, genesis)],
  delegation: [
    'charter-key',
    issueDelegation({ key: pop.pop, name: 'ci', expiry: START }, genesis, operator),
    256,
    (sealed) => openDelegation(sealed, operatorKey, genesis),
  ],
  order: [
    'operator-order',
    signOrder(
      { target: pop.pop, name: 'hold', request: terms, at: START, nonce: new Uint8Array(8) },
      genesis,
      operator,
    ),
    2_048,
    (sealed) =>
      new OrderVerifier({ self: pop.pop, operatorKey, genesis, isRevoked: () => false }).open(sealed, {
        delegation: undefined,
      }),
  ],
  'charter-terms': ['charter-terms', terms, 512, (sealed) => openTerms(sealed, operatorKey, genesis)],
};

/** Creates a target that signs each mutated body, as a stolen key or a buggy issuer could. */
function bodyTarget(name: string): Target {
  const [domain, sealed, maxBytes, open] = opened[name]!;
  const kind: EnvelopeKind = { domain: `presage/${domain}/1`, maxBytes: 1 << 20, code: 'WIRE_SCHEMA' };
  return {
    name: `${name}-body`,
    shape,
    seeds: [openEnvelope(kind, sealed).body],
    maxBytes,
    share: 0.2,
    run: (body) => open(signEnvelope(kind, body, operator)),
  };
}

const purges = new PurgeSet({ self: pop.pop, secretOf: () => new Uint8Array(32) });
const texts = new TextRecords();
const noticeKinds = new Map([purges, texts].map((kind) => [kind.name, kind]));
const signer = noticeSigner(pop.key);
const [purge] = purges.purgesFor('shop' as SiteId, { kind: 'tag', tag: 'news' }, false);
const record = { name: '_acme-challenge.shop.example', value: 'token', expiresAt: START };
const notices = [
  signNotice({ issuer: pop.pop, seq: 12, body: purge! }, purges, signer),
  signNotice({ issuer: pop.pop, seq: 13, body: record }, texts, signer),
];
const pair = (input: Uint8Array): [Uint8Array, Uint8Array] => {
  const cut = Math.max(0, input.length - 64);
  return [input.subarray(0, cut), input.subarray(cut)];
};
const joined = (body: Uint8Array, signature: Uint8Array) => new Uint8Array(Buffer.concat([body, signature]));

/** Opens an arbitrary charter body with correctly signed terms. */
function openResigned(body: Uint8Array): unknown {
  const hash = createHash('sha256').update(body).digest('hex');
  const fitting = issueTerms({ ...openTerms(terms, operatorKey, genesis), hash }, genesis, operator);
  const accepted = openCharter(encode([fitting, body]), operatorKey, genesis).charter;
  return `${new Sites(accepted).ofHost('shop.example')?.id} in ${new Geography(accepted).locateText('192.0.2.1').region}`;
}

/** Signed documents. */
export const signedTargets: readonly Target[] = [
  ...Object.entries(opened).map(
    ([name, [, sealed, maxBytes, open]]): Target => ({
      name,
      shape,
      seeds: [sealed],
      maxBytes,
      run: open,
    }),
  ),
  ...Object.keys(opened).map(bodyTarget),
  {
    name: 'peer-card',
    shape,
    seeds: [card],
    run: (sealed) => verifyPeerRecord(sealed, operatorKey, genesis).addresses.length,
  },
  {
    name: 'charter',
    shape,
    seeds: [document],
    maxBytes: 32_768,
    run: (sealed) => openCharter(sealed, operatorKey, genesis).charter.cluster,
  },
  {
    name: 'charter-body',
    shape,
    maxBytes: 32_768,
    share: 0.2,
    seeds: [decode(document, PARTS)[1]],
    run: openResigned,
  },
  {
    name: 'cluster',
    shape,
    seeds: [encodeCluster({ operatorKey, name: 'fuzz', generation: 1 })],
    run: roundTrip(decodeCluster, encodeCluster),
  },
  {
    name: 'notice',
    shape: 'bytes',
    seeds: notices.map((notice) => joined(notice.bytes, notice.signature)),
    run: (input) => {
      const notice = readNotice(pair(input), noticeKinds);
      verifyNotice(notice, verifyByPop);
      return notice.seq;
    },
  },
  {
    name: 'notice-body',
    shape,
    seeds: notices.map((notice) => notice.bytes),
    run: (message) => readNotice([message, new Uint8Array(64)], noticeKinds).kind,
  },
  {
    name: 'certificate-file',
    shape: 'text',
    words: ['-----BEGIN PRESAGE CERTIFICATE-----\n'],
    seeds: [bytesOf(encodeCertificateFile({ operatorKey, name: 'fuzz', generation: 1 }, certificate))],
    run: (input) => decodeCertificateFile(textOf(input), 'fuzz').cluster.generation,
  },
];
