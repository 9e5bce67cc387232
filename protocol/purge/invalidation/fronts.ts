import * as v from 'valibot';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { boxed, NO_FIELDS, record } from '../../core/wire/fields.ts';
import type { Value } from '../../core/wire/packing.ts';
import { text, uint } from '../../core/wire/schemas.ts';

/** A front is another cache between a PoP and its clients. `lease` stands for any cache that follows RFC 9111. */
export const FRONT_KINDS = ['nginx', 'varnish', 'ats', 'lease'] as const;
export type FrontKind = (typeof FRONT_KINDS)[number];

const frontAddress = record({
  kind: v.pipe(text(16), v.picklist(FRONT_KINDS)),
  host: text(255),
  port: uint(65_535),
});
/** The kind of a PoP's front, and the address on which the PoP serves it. */
export type FrontAddress = Value<typeof frontAddress>;

export const FRONT_STATES = ['recalled', 'expired', 'not-cleared'] as const;
export const REASON_LENGTH_MAX = 300;

const clearance = record({
  state: v.pipe(text(16), v.picklist(FRONT_STATES)),
  /** Empty unless the state is `not-cleared`. */
  reason: text(REASON_LENGTH_MAX),
});
/** Whether and how purged responses have left a front. */
export type Clearance = Value<typeof clearance>;

/** Asks whether a PoP has a front. */
export const FRONT_PROTOCOL = streamProtocol({
  name: 'parent',
  id: '/presage/parent/1',
  concurrency: 2,
  request: messageCodec('parent query', NO_FIELDS),
  reply: messageCodec('parent', v.nullable(frontAddress)),
});

/** Waits, for at most the given ms, until a PoP's front is clear of all purges that the PoP has applied. */
export const CLEARANCE_PROTOCOL = streamProtocol({
  name: 'clearance',
  id: '/presage/clearance/1',
  concurrency: 32,
  request: messageCodec('clearance query', boxed(uint(600_000))),
  reply: messageCodec('clearance', clearance),
});
