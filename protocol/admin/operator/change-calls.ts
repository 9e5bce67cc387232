import * as v from 'valibot';
import { CHARTER_BYTES } from '../../cluster/charter/document.ts';
import { type Codec, decode, encode, opaque } from '../../core/wire/codec.ts';
import { bytes, popId, rows, text, uint } from '../../core/wire/schemas.ts';
import { CANARY_MAX_MS, CANARY_REPORT, PREVIEW } from '../canary/reports.ts';
import { REHEARSAL } from '../rehearsal/report.ts';
import { NOTHING, operatorCall, PAYLOAD_BYTES, SURVEYED_POPS } from './calls.ts';
import { historyReport } from './history.ts';

/** The calls of `presage apply`. A draft is a charter without a signature, which no PoP can pass on. */

/** Encodes a value with the names of its fields. These calls are rare, and a later release can add fields. */
const named = <S extends v.GenericSchema>(name: string, schema: S): Codec<v.InferOutput<S>> => ({
  maxBytes: PAYLOAD_BYTES,
  encode,
  decode: (encoded) => decode(encoded, { name, schema, maxBytes: PAYLOAD_BYTES }),
});

/** Identifies one run of the command. */
export const RUN_ID = v.pipe(text(32), v.regex(/^[0-9a-f]{16}$/, '16 hex digits'));

const charter: v.GenericSchema<unknown, Uint8Array> = bytes(CHARTER_BYTES, 1);
const standing = v.object({
  version: uint(),
  hash: text(64),
  /** The highest version that the PoP knows, even if it is not in effect. */
  seen: uint(),
  needsRestart: v.boolean(),
  drained: rows(popId, SURVEYED_POPS),
});
/** Which charter a PoP obeys. */
export type CharterStanding = v.InferOutput<typeof standing>;
const STANDING = named('standing', standing);

export const STANDING_CALL = operatorCall({
  name: 'standing',
  role: 'charter',
  request: NOTHING,
  reply: STANDING,
});

/** Returns the signed charter in effect, and after it some earlier ones, which have the secrets of removed sites. */
export const CHARTERS_CALL = operatorCall({
  name: 'charters',
  role: 'charter',
  request: NOTHING,
  reply: named('charters', rows(charter, 16)),
});

export const PREVIEW_CALL = operatorCall({
  name: 'preview',
  role: 'charter',
  request: opaque(CHARTER_BYTES),
  reply: named('preview', PREVIEW),
});

/** Plays a draft beside the active charter. Unless it `fetches`, no origin is asked. */
export const REHEARSE_CALL = operatorCall({
  name: 'rehearse',
  role: 'charter',
  request: named('draft', v.object({ draft: charter, fetches: v.boolean() })),
  reply: named('rehearsal', REHEARSAL),
});

/** Reserves a PoP for one run, or extends that, and reports on its canary. Fails with `CHANGE_BUSY`. */
export const HOLD_CALL = operatorCall({
  name: 'hold',
  role: 'charter',
  request: named('hold', RUN_ID),
  reply: named('trial', v.nullable(CANARY_REPORT)),
});

/** Ends a hold, and its canary. */
export const PRELOAD_CALL = operatorCall({
  name: 'release',
  role: 'charter',
  request: named('release', RUN_ID),
  reply: NOTHING,
});

/** Makes the PoP a canary for a draft. Its active charter must have the hash `base`. */
export const TRY_CALL = operatorCall({
  name: 'try',
  role: 'charter',
  request: named(
    'draft',
    v.object({ run: RUN_ID, base: text(64), draft: charter, durationMs: uint(CANARY_MAX_MS) }),
  ),
  reply: NOTHING,
});

/** Why a canary has failed after `INTERRUPT_CALL`. */
export const INTERRUPTED = 'an urgent change (`--now`) has ended the canary';

/** Ends a running canary, whose command then releases its holds. */
export const INTERRUPT_CALL = operatorCall({
  name: 'interrupt',
  role: 'charter',
  request: NOTHING,
  reply: NOTHING,
});

export const HISTORY_CALL = operatorCall({
  name: 'history',
  role: 'charter',
  request: NOTHING,
  reply: named('history', historyReport),
});

/** Returns the signed charter of the history that has this hash, or no bytes. */
export const RECALL_CALL = operatorCall({
  name: 'recall',
  role: 'charter',
  request: named('hash', text(64)),
  reply: opaque(CHARTER_BYTES),
});

/**
 * Delivers a signed charter. The reply acknowledges it if it has its hash. With `run`, the PoP must be held by it. With
 * `base`, the PoP must still obey the charter with that hash.
 */
export const COMMIT_CALL = operatorCall({
  name: 'commit',
  role: 'charter',
  request: named('charter', v.object({ run: v.nullable(RUN_ID), charter, base: v.exactOptional(text(64)) })),
  reply: STANDING,
});
