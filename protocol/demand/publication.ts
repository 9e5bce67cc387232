import * as v from 'valibot';
import { type Key16, key16Of, type ResourceKey } from '../core/ids.ts';
import { streamProtocol } from '../core/ports/streams.ts';
import type { Replica } from '../core/replica.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { orUndefined, record } from '../core/wire/fields.ts';
import { branded, converted } from '../core/wire/packing.ts';
import { rows, text, uint } from '../core/wire/schemas.ts';
import { STORED_KEY_MAX } from '../sites/key.ts';

/** A file that has appeared in an index. */
export interface PublishedFile {
  readonly key: ResourceKey;
  /** Bytes, if the index states them. */
  readonly size?: number | undefined;
  /** Its hash in hex, if the index states one. The length tells the algorithm. */
  readonly hash?: string | undefined;
  /** The previous version of the same package or tag. */
  readonly predecessor?: ResourceKey | undefined;
  /** The request headers by which clients will select a variant. */
  readonly fields?: Replica['headers'] | undefined;
}

/** New files of one index. */
export interface Publication {
  /** Names the family of the files, so it must be the same for all versions of the index. */
  readonly index: ResourceKey;
  readonly files: readonly PublishedFile[];
}

/** A new file as PoPs store and exchange it. */
export interface Listing extends PublishedFile {
  readonly index: ResourceKey;
  /** When it appeared, demand time in ms. */
  readonly at: number;
}

/** End of the key16 of every family. */
export const FAMILY_MARK = 'fa3117e5';

/** The name of the series that counts the requests for all new files of an index. */
export const familyOf = (index: ResourceKey, siteSecret: Uint8Array): Key16 =>
  (key16Of(index, siteSecret).slice(0, -FAMILY_MARK.length) + FAMILY_MARK) as Key16;

export const isFamily = (key16: Key16): boolean => key16.endsWith(FAMILY_MARK);

/** Maximum number of listings in one call. */
export const LISTINGS_MAX = 64;
/** With other fields, such as Cookie, a peer could choose as whom this PoP requests a file. */
const SELECTING = ['accept', 'accept-encoding', 'accept-language', 'origin', 'x-forwarded-proto'] as const;

const name = branded<ResourceKey>(text(STORED_KEY_MAX, 1));
const field = v.strictTuple([
  v.pipe(text(32), v.values(SELECTING)),
  v.pipe(text(1_024), v.regex(/^[ -~]*$/, 'field value')),
]);

/** Leaves out the hints that a peer would refuse. They come from an index, which may state anything. */
export const LISTING = converted(
  record({
    index: name,
    key: name,
    at: uint(),
    size: uint(),
    predecessor: orUndefined(name),
    fields: rows(field, SELECTING.length),
  }),
  (listing): Listing => listing,
  ({ size, predecessor, fields = [], ...listing }) => ({
    ...listing,
    size: v.is(uint(), size) ? size : 0,
    predecessor: v.is(name, predecessor) ? predecessor : undefined,
    fields: [...new Map(fields)].filter((one) => v.is(field, one)),
  }),
);

const hash = v.pipe(
  text(128),
  v.regex(/^(?:[0-9a-f]{40}|[0-9a-f]{64}|[0-9a-f]{128})$/, 'SHA-1, SHA-256 or SHA-512'),
);

/** A listing with its hash. The table on disk has none, because a file is usually copied within seconds. */
const hashedListing = converted(
  record({ listing: LISTING, hash: orUndefined(hash) }),
  ({ listing, hash }): Listing => ({ ...listing, hash }),
  (listing) => ({ listing, hash: v.is(hash, listing.hash) ? listing.hash : undefined }),
);

/** Passes new files to a PoP that their site allows. Gossip would show their names to all PoPs. */
export const PUBLICATION_PROTOCOL = streamProtocol({
  name: 'publication',
  id: '/presage/publication/2',
  concurrency: 2,
  request: messageCodec('publication', rows(hashedListing, LISTINGS_MAX)),
  reply: messageCodec('accepted listings', uint(LISTINGS_MAX)),
});
