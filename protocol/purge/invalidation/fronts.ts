import * as v from 'valibot';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { text, uint } from '../../core/wire/schemas.ts';

/** A front is another cache between a PoP and its clients. `lease` stands for any cache that follows RFC 9111. */
export const FRONT_KINDS = ['nginx', 'varnish', 'ats', 'lease'] as const;
export type FrontKind = (typeof FRONT_KINDS)[number];

/** The kind of a PoP's front, and the address on which the PoP serves it. */
export interface FrontAddress {
  readonly kind: FrontKind;
  readonly host: string;
  readonly port: number;
}

export const FRONT_STATES = ['recalled', 'expired', 'not-cleared'] as const;
export const REASON_LENGTH_MAX = 300;

/** Whether and how purged responses have left a front. */
export interface Clearance {
  readonly state: (typeof FRONT_STATES)[number];
  /** Empty unless the state is `not-cleared`. */
  readonly reason: string;
}

/** Asks whether a PoP has a front. */
export const FRONT_PROTOCOL = streamProtocol({
  name: 'parent',
  id: '/presage/parent/1',
  concurrency: 2,
  request: messageCodec(
    'parent query',
    v.strictTuple([]),
    (_: null) => [],
    () => null,
  ),
  reply: messageCodec(
    'parent',
    v.nullable(v.strictTuple([v.pipe(text(16), v.picklist(FRONT_KINDS)), text(255), uint(65_535)])),
    (parent: FrontAddress | null) => parent && [parent.kind, parent.host, parent.port],
    (row): FrontAddress | null => row && { kind: row[0], host: row[1], port: row[2] },
  ),
});

/** Waits, for at most the given ms, until a PoP's front is clear of all purges that the PoP has applied. */
export const CLEARANCE_PROTOCOL = streamProtocol({
  name: 'clearance',
  id: '/presage/clearance/1',
  concurrency: 32,
  request: messageCodec(
    'clearance query',
    v.strictTuple([uint(600_000)]),
    (waitMs: number) => [waitMs],
    ([waitMs]) => waitMs,
  ),
  reply: messageCodec(
    'clearance',
    v.strictTuple([v.pipe(text(16), v.picklist(FRONT_STATES)), text(REASON_LENGTH_MAX)]),
    ({ state, reason }: Clearance) => [state, reason],
    ([state, reason]): Clearance => ({ state, reason }),
  ),
});
