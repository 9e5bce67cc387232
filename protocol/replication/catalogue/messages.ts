import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { type BlobHash, idBytes, type PopId } from '../../core/ids.ts';
import { gossipTopic } from '../../core/ports/gossip.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import type { PurgeFence } from '../../core/replica.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { within } from '../../core/wire/limits.ts';
import { blobHash, bytes, key16, popId, rows, uint } from '../../core/wire/schemas.ts';
import { hashOfVariant, key16OfVariant, type VariantId, type Version, variantId } from './versions.ts';

/** Maximum rows per gossip message. With typical fences, they take about 30 KB. */
export const MAX_GOSSIPED_ROWS = 200;
/** Maximum rows per reply. With typical fences, they take about 2 MB. */
export const MAX_REPLY_ROWS = 12_000;
/** Maximum fence entries per row. A replica with a longer fence is announced as not held. */
const MAX_FENCE_ROWS = 16;
/** Number of shards in a full exchange. The first three hex digits of a key16 select its shard. */
export const SHARDS = 4096;
const MAX_POPS = 4096;

/** State of one variant at one PoP: its replica, if any, and the newest version that it knows. */
export interface CatalogueRow {
  readonly id: VariantId;
  readonly held?: { readonly content: BlobHash; readonly size: number; readonly fence: PurgeFence };
  readonly version?: Version;
}

/** Current state of the variants that changed in the sender's log after position `after`, up to `upTo`. */
export interface CatalogueDelta {
  /** Increases with each start of the sender. Positions of different incarnations cannot be compared. */
  readonly incarnation: number;
  readonly after: number;
  readonly upTo: number;
  readonly rows: readonly CatalogueRow[];
}

export type CatalogueCall =
  /** Requests the changes after a position. */
  | { readonly kind: 'log'; readonly incarnation: number; readonly after: number }
  /** Requests one page of a full exchange, starting at a shard. */
  | { readonly kind: 'page'; readonly shard: number };

export type CatalogueReply =
  /** If `more` is true, further changes follow `upTo`. */
  | ({ readonly kind: 'log'; readonly more: boolean } & CatalogueDelta)
  /** The position belongs to another incarnation or is too old. The caller must start a full exchange. */
  | { readonly kind: 'lost' }
  /** `next` is the shard to request next, or `SHARDS` at the end. `upTo` is the sender's log position. */
  | {
      readonly kind: 'page';
      readonly incarnation: number;
      readonly upTo: number;
      readonly next: number;
      readonly rows: readonly CatalogueRow[];
    };

const shortHash = v.pipe(
  bytes(8),
  v.check((b) => b.length === 0 || b.length === 8, 'a hash of 8 bytes or none'),
  v.transform((b) => Buffer.from(b).toString('hex')),
);
const popIndex = uint(MAX_POPS - 1);
const held = v.strictTuple([blobHash, uint(), rows(v.strictTuple([popIndex, uint()]), MAX_FENCE_ROWS)]);
const version = v.strictTuple([blobHash, uint(), shortHash, uint(), uint(2 ** 32 - 1), popIndex]);
const row = v.strictTuple([key16, shortHash, v.nullable(held), v.nullable(version)]);
const pops = rows(popId, MAX_POPS);

/** Maximum size of a gossip message and of a reply, bytes; `MAX_GOSSIPED_ROWS` and `MAX_REPLY_ROWS` keep below it. */
const GOSSIP_BYTES = 64 * 1024;
const REPLY_BYTES = 4 << 20;

/** Encodes rows. To save bytes, they refer to PoPs by an index into the returned list. */
function pack(list: readonly CatalogueRow[]): [PopId[], unknown[]] {
  const index = new Map<PopId, number>();
  const of = (pop: PopId) => {
    const known = index.get(pop);
    if (known !== undefined) return known;
    index.set(pop, index.size);
    return index.size - 1;
  };
  const short = (hash: string) => Buffer.from(hash, 'hex');
  const packed = list.map(({ id, held, version }) => [
    idBytes(key16OfVariant(id)),
    short(hashOfVariant(id)),
    held && held.fence.size <= MAX_FENCE_ROWS
      ? [idBytes(held.content), held.size, [...held.fence].map(([pop, seq]) => [of(pop), seq])]
      : null,
    version
      ? [
          idBytes(version.content),
          version.size,
          short(version.validator),
          version.stamp.time,
          version.stamp.counter,
          of(version.stamp.pop),
        ]
      : null,
  ]);
  return [[...index.keys()], packed];
}

function unpack(names: readonly PopId[], list: readonly v.InferOutput<typeof row>[]): CatalogueRow[] {
  const nameOf = (index: number): PopId => {
    const name = names[index];
    if (name === undefined) throw new PresageError('WIRE_SCHEMA', 'catalogue: PoP index out of range');
    return name;
  };
  return list.map(([key, variant, holds, knows]) => ({
    id: variantId(key, variant),
    ...(holds && {
      held: {
        content: holds[0],
        size: holds[1],
        fence: new Map(holds[2].map(([pop, seq]) => [nameOf(pop), seq])),
      },
    }),
    ...(knows && {
      version: {
        content: knows[0],
        size: knows[1],
        validator: knows[2],
        stamp: { time: knows[3], counter: knows[4], pop: nameOf(knows[5]) },
      },
    }),
  }));
}

/** Announces the replicas of a PoP and the newest versions that it knows. */
export const CATALOGUE_TOPIC = gossipTopic({
  name: 'catalogue',
  id: 'catalogue/1',
  flood: false,
  message: messageCodec(
    'catalogue gossip',
    within(
      GOSSIP_BYTES,
      v.strictTuple([v.literal(1), uint(), uint(), uint(), pops, rows(row, MAX_GOSSIPED_ROWS)]),
    ),
    (delta: CatalogueDelta) => [1, delta.incarnation, delta.after, delta.upTo, ...pack(delta.rows)],
    ([, incarnation, after, upTo, names, list]): CatalogueDelta => ({
      incarnation,
      after,
      upTo,
      rows: unpack(names, list),
    }),
  ),
});

const call = messageCodec(
  'catalogue call',
  v.union([v.strictTuple([v.literal(0), uint(), uint()]), v.strictTuple([v.literal(1), uint(SHARDS - 1)])]),
  (asked: CatalogueCall) => (asked.kind === 'log' ? [0, asked.incarnation, asked.after] : [1, asked.shard]),
  (asked): CatalogueCall =>
    asked[0] === 0
      ? { kind: 'log', incarnation: asked[1], after: asked[2] }
      : { kind: 'page', shard: asked[1] },
);

const replySchema = v.union([
  v.strictTuple([v.literal(0), uint(), uint(), uint(), pops, rows(row, MAX_REPLY_ROWS), v.boolean()]),
  v.strictTuple([v.literal(1), uint(), uint(), uint(SHARDS), pops, rows(row, MAX_REPLY_ROWS)]),
  v.strictTuple([v.literal(2)]),
]);

function packReply(reply: CatalogueReply): unknown[] {
  switch (reply.kind) {
    case 'log':
      return [0, reply.incarnation, reply.after, reply.upTo, ...pack(reply.rows), reply.more];
    case 'page':
      return [1, reply.incarnation, reply.upTo, reply.next, ...pack(reply.rows)];
    case 'lost':
      return [2];
  }
}

function unpackReply(reply: v.InferOutput<typeof replySchema>): CatalogueReply {
  switch (reply[0]) {
    case 0: {
      const [, incarnation, after, upTo, names, list, more] = reply;
      return { kind: 'log', incarnation, after, upTo, rows: unpack(names, list), more };
    }
    case 1: {
      const [, incarnation, upTo, next, names, list] = reply;
      return { kind: 'page', incarnation, upTo, next, rows: unpack(names, list) };
    }
    case 2:
      return { kind: 'lost' };
  }
}

/** Versions and holdings that a peer missed. */
export const CATALOGUE_PROTOCOL = streamProtocol({
  name: 'catalogue',
  id: '/presage/catalogue/1',
  concurrency: 4,
  request: call,
  reply: messageCodec('catalogue reply', within(REPLY_BYTES, replySchema), packReply, unpackReply),
});
