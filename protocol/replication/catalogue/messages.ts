import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import type { BlobHash, PopId } from '../../core/ids.ts';
import { gossipTopic } from '../../core/ports/gossip.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import type { PurgeFence } from '../../core/replica.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { orUndefined, record, variants } from '../../core/wire/fields.ts';
import { within } from '../../core/wire/limits.ts';
import { converted, type Value } from '../../core/wire/packing.ts';
import { blobHash, bytes, hex, key16, popId, rows, uint } from '../../core/wire/schemas.ts';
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

const shortHash = hex(
  v.pipe(
    bytes(8),
    v.check((b) => b.length === 0 || b.length === 8, 'a hash of 8 bytes or none'),
  ),
);
const popIndex = uint(MAX_POPS - 1);
const held = record({
  content: blobHash,
  size: uint(),
  fence: rows(v.strictTuple([popIndex, uint()]), MAX_FENCE_ROWS),
});
const version = record({
  content: blobHash,
  size: uint(),
  validator: shortHash,
  time: uint(),
  counter: uint(2 ** 32 - 1),
  pop: popIndex,
});
const row = record({ key16, variant: shortHash, held: orUndefined(held), version: orUndefined(version) });
const pops = rows(popId, MAX_POPS);

/** Maximum size of a gossip message and of a reply, bytes; `MAX_GOSSIPED_ROWS` and `MAX_REPLY_ROWS` keep below it. */
const GOSSIP_BYTES = 64 * 1024;
const REPLY_BYTES = 4 << 20;

/** To save bytes, rows refer to PoPs by an index into `pops`. */
interface IndexedRows {
  readonly pops: readonly PopId[];
  readonly rows: readonly Value<typeof row>[];
}

function indexed(list: readonly CatalogueRow[]): IndexedRows {
  const index = new Map<PopId, number>();
  const of = (pop: PopId) => index.getOrInsertComputed(pop, () => index.size);
  const packed = list.map(({ id, held, version }) => ({
    key16: key16OfVariant(id),
    variant: hashOfVariant(id),
    held:
      held && held.fence.size <= MAX_FENCE_ROWS
        ? { ...held, fence: [...held.fence].map(([pop, seq]) => [of(pop), seq] as const) }
        : undefined,
    version: version && { ...version, ...version.stamp, pop: of(version.stamp.pop) },
  }));
  return { pops: [...index.keys()], rows: packed };
}

function resolved(names: readonly PopId[], list: IndexedRows['rows']): CatalogueRow[] {
  const nameOf = (index: number): PopId => {
    const name = names[index];
    if (name === undefined) throw new PresageError('WIRE_SCHEMA', 'catalogue: PoP index out of range');
    return name;
  };
  const versionOf = ({ content, size, validator, time, counter, pop }: Value<typeof version>): Version => ({
    content,
    size,
    validator,
    stamp: { time, counter, pop: nameOf(pop) },
  });
  return list.map(
    (one): CatalogueRow => ({
      id: variantId(one.key16, one.variant),
      ...(one.held && {
        held: { ...one.held, fence: new Map(one.held.fence.map(([pop, seq]) => [nameOf(pop), seq])) },
      }),
      ...(one.version && { version: versionOf(one.version) }),
    }),
  );
}

const positions = { incarnation: uint(), after: uint(), upTo: uint() };
const delta = record({ format: v.literal(1), ...positions, pops, rows: rows(row, MAX_GOSSIPED_ROWS) });

/** Announces the replicas of a PoP and the newest versions that it knows. */
export const CATALOGUE_TOPIC = gossipTopic({
  name: 'catalogue',
  id: 'catalogue/1',
  flood: false,
  message: messageCodec(
    'catalogue gossip',
    within(
      GOSSIP_BYTES,
      converted(
        delta,
        ({ pops, rows, ...rest }): CatalogueDelta => ({ ...rest, rows: resolved(pops, rows) }),
        (message) => ({ ...message, ...indexed(message.rows) }),
      ),
    ),
  ),
});

const call = variants('kind', {
  /** Requests the changes after a position. */
  log: { code: v.literal(0), incarnation: uint(), after: uint() },
  /** Requests one page of a full exchange, starting at a shard. */
  page: { code: v.literal(1), shard: uint(SHARDS - 1) },
});
export type CatalogueCall = Value<typeof call>;

const replyRows = { pops, rows: rows(row, MAX_REPLY_ROWS) };
const reply = converted(
  variants('kind', {
    log: { code: v.literal(0), ...positions, ...replyRows, more: v.boolean() },
    page: { code: v.literal(1), incarnation: uint(), upTo: uint(), next: uint(SHARDS), ...replyRows },
    lost: { code: v.literal(2) },
  }),
  (one): CatalogueReply => {
    if (one.kind === 'lost') return one;
    const { pops, rows, ...rest } = one;
    return { ...rest, rows: resolved(pops, rows) };
  },
  (one) => (one.kind === 'lost' ? one : { ...one, ...indexed(one.rows) }),
);

/** Versions and holdings that a peer missed. */
export const CATALOGUE_PROTOCOL = streamProtocol({
  name: 'catalogue',
  id: '/presage/catalogue/1',
  concurrency: 4,
  request: messageCodec('catalogue call', call),
  reply: messageCodec('catalogue reply', within(REPLY_BYTES, reply)),
});
