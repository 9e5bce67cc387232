import { unpack } from 'msgpackr';
import type * as v from 'valibot';
import { PEERS_PROTOCOL } from '../../../node/p2p/network/directory.ts';
import { PROTOCOLS, TOPICS } from '../../../node/p2p/network/protocols.ts';
import { JOIN_PROTOCOL } from '../../../protocol/cluster/joining/relay.ts';
import { ADMIT_PROTOCOL } from '../../../protocol/cluster/membership/admission.ts';
import { decodeHeader } from '../../../protocol/consensus/agreement/header.ts';
import { CONSENSUS_TOPIC, decodeConsensus } from '../../../protocol/consensus/agreement/messages.ts';
import { decodeProposal } from '../../../protocol/consensus/decision/proposal.ts';
import { decodeOperation } from '../../../protocol/consensus/decision/roster.ts';
import { decodeState } from '../../../protocol/consensus/decision/state-codec.ts';
import { encode } from '../../../protocol/core/wire/codec.ts';
import { PurgeSet } from '../../../protocol/purge/invalidation/purge-set.ts';
import { readNotice } from '../../../protocol/purge/notices/notice.ts';
import { REPLICA_OFFER } from '../../../protocol/replication/messages.ts';
import { DrainNotices } from '../../../protocol/routing/drains.ts';
import { TextRecords } from '../../../protocol/routing/text-record.ts';
import { TARGETS } from '../../fuzz/targets.ts';
import { founder } from '../../property/consensus/decision/cluster.ts';
import { used } from './schema-watch.ts';

/** The encodings of this checkout. Every name contains the version of its encoding. */
export interface Formats {
  /** What each message between PoPs accepts. A wider schema lets a PoP send what an older one rejects. */
  readonly schemas: Readonly<Record<string, readonly string[]>>;
  /** The encodings of fixed values, in base64: the seeds of the fuzzer. */
  readonly samples: Readonly<Record<string, readonly string[]>>;
}

type Decode = (bytes: Uint8Array) => unknown;

const protocol = (name: string): string => PROTOCOLS.find((one) => one.name === name)?.id ?? unknown(name);
const topic = (name: string): string => TOPICS.find((one) => one.name === name)?.id ?? unknown(name);
const seedsOf = (name: string) => TARGETS.find((one) => one.name === name)?.seeds ?? unknown(name);

function unknown(name: string): never {
  throw new Error(`no protocol, topic or target of the fuzzer is called ${name}`);
}

/** The first element of a MessagePack array. */
const markerOf = (bytes: Uint8Array | undefined): string => String(unpack(bytes!)[0]);
const marker = (target: string): string => markerOf(seedsOf(target)[0]);
/** The marker in the body of a signed document. */
const signedMarker = (target: string): string => markerOf(unpack(seedsOf(target)[0]!)[0]);

/** Versions by target of the fuzzer. A sample that contains another format also has the version of that one. */
function versions(): Record<string, string> {
  const certificate = signedMarker('certificate');
  const each = (version: string, ...targets: string[]) =>
    Object.fromEntries(targets.map((target) => [target, version]));
  return {
    ...each(CONSENSUS_TOPIC.id, 'agreement', 'header'),
    ...each(topic('summary'), 'summary'),
    ...each(topic('rising'), 'rising'),
    ...each(topic('announcement'), 'announcement'),
    ...each(topic('notices'), 'notices-gossip', 'notice'),
    ...each(protocol('notices'), 'notices-call', 'notices-reply'),
    ...each(topic('catalogue'), 'catalogue-gossip'),
    ...each(protocol('catalogue'), 'catalogue-call', 'catalogue-reply'),
    ...each(protocol('replica'), 'replica-request', 'replica-replies', 'replica-offer'),
    ...each(protocol('name'), 'name-request', 'name-reply'),
    ...each(protocol('charter'), 'document-request', 'document-reply'),
    ...each(protocol('watch'), 'watch-request'),
    ...each(protocol('trail'), 'trail-request', 'trail-reply'),
    ...each(JOIN_PROTOCOL, 'join-reply'),
    admission: `${ADMIT_PROTOCOL} ${certificate}`,
    operation: `${CONSENSUS_TOPIC.id} ${certificate}`,
    proposal: marker('proposal'),
    state: marker('state'),
    cluster: marker('cluster'),
    certificate,
    'certificate-file': `${marker('cluster')} ${certificate}`,
    revocations: signedMarker('revocations'),
    founders: `${signedMarker('founders')} ${certificate}`,
    'peer-card': `${signedMarker('peer-card')} ${certificate}`,
    'charter-terms': signedMarker('charter-terms'),
    'charter-body': marker('charter-body'),
    'record-replicas': marker('record-replicas'),
    'record-versions': marker('record-versions'),
    'blob-frame': String(Buffer.from(seedsOf('blob-frame')[0]!).readUInt16LE(8)),
  };
}

function decoders(): [string, Decode][] {
  const kinds = [
    new PurgeSet({ self: founder(1).pop, secretOf: () => undefined }),
    new TextRecords(),
    new DrainNotices(),
  ];
  return [
    ...[...PROTOCOLS, PEERS_PROTOCOL]
      .flatMap((one) => [one, ...(one.older ?? [])])
      .flatMap(({ id, request, reply }): [string, Decode][] => [
        [`${id} request`, request.decode],
        [`${id} reply`, reply.decode],
      ]),
    ...TOPICS.flatMap((one) => [one, ...(one.older ?? [])]).map(({ id, message }): [string, Decode] => [
      id,
      message.decode,
    ]),
    // These travel as byte strings in other messages.
    [`${protocol('replica')} offer`, REPLICA_OFFER.decode],
    [`${topic('notices')} notice`, (bytes) => readNotice([bytes, new Uint8Array()], new Map())],
    ...kinds.map((kind): [string, Decode] => [
      `${topic('notices')} ${kind.name}`,
      (bytes) => kind.decode(bytes),
    ]),
    [`${CONSENSUS_TOPIC.id} message`, decodeConsensus],
    [`${CONSENSUS_TOPIC.id} header`, decodeHeader],
    [`${CONSENSUS_TOPIC.id} operation`, decodeOperation],
    [`proposal ${marker('proposal')}`, decodeProposal],
    [`state ${marker('state')}`, decodeState],
  ];
}

/** The parts of a valibot schema or action that decide what it accepts. */
interface Node {
  readonly kind: string;
  readonly type: string;
  readonly pipe?: readonly Node[];
  readonly items?: readonly Node[];
  readonly entries?: Readonly<Record<string, Node>>;
  readonly item?: Node;
  readonly wrapped?: Node;
  readonly value?: Node;
  readonly options?: readonly unknown[];
  readonly literal?: unknown;
  readonly requirement?: unknown;
}

function describe(node: Node): string {
  if (node.pipe) return node.pipe.map(describe).filter(Boolean).join(' ');
  if (node.kind === 'validation')
    return typeof node.requirement === 'function' || node.requirement === undefined
      ? ''
      : `${node.type}=${node.requirement}`;
  if (node.kind !== 'schema') return '';
  const parts = [
    ...[...(node.items ?? []), node.item, node.wrapped, node.value].flatMap((inner) =>
      inner ? describe(inner) : [],
    ),
    ...Object.entries(node.entries ?? {}).map(([name, inner]) => `${name}: ${describe(inner)}`),
    ...(node.options ?? []).map((option) =>
      typeof option === 'object' ? describe(option as Node) : String(option),
    ),
    ...('literal' in node ? [String(node.literal)] : []),
  ];
  return parts.length === 0 ? node.type : `${node.type}(${parts.join(', ')})`;
}

/** Some decoders choose their schema by the first element. */
const PROBES = [null, ...Array.from({ length: 32 }, (_, tag) => [tag])].map(encode);

function schemasOf(decode: Decode): string[] {
  used.clear();
  for (const probe of PROBES) {
    try {
      decode(probe);
    } catch {
      // The decoder has shown its schema by now.
    }
  }
  return [...new Set([...used].map((schema: v.GenericSchema) => describe(schema)))];
}

export const describeFormats = (): Formats => ({
  schemas: Object.fromEntries(decoders().map(([name, decode]) => [name, schemasOf(decode)])),
  samples: Object.fromEntries(
    Object.entries(versions()).map(([target, version]) => [
      `${target} ${version}`,
      seedsOf(target).map((seed) => Buffer.from(seed).toString('base64')),
    ]),
  ),
});
