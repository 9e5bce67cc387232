import * as v from 'valibot';
import { gossipTopic } from '../core/ports/gossip.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { boxed, orUndefined, record } from '../core/wire/fields.ts';
import { fitted, type Value } from '../core/wire/packing.ts';
import { firstRows, indexIn, key16, regionId, siteId, uint } from '../core/wire/schemas.ts';

/** How the author received a signal. Messages contain the index, so only append. */
export const SIGNAL_WAYS = ['webhook', 'rpc'] as const;
export type SignalWay = (typeof SIGNAL_WAYS)[number];

/** Maximum number of signals in one message. With the longest names, they take some 16 KiB. */
export const SIGNALS_MAX = 128;
const STRENGTH_MAX = 0x7fff_ffff;

const sharedSignal = record({
  way: indexIn(SIGNAL_WAYS),
  key16,
  site: siteId,
  /** 1 or more, on the scale of its source. */
  strength: fitted(v.pipe(uint(STRENGTH_MAX), v.minValue(1)), (value) =>
    Math.max(1, Math.min(STRENGTH_MAX, Math.ceil(value))),
  ),
  /** Demand time, ms. */
  at: uint(),
  /** The region that the signal is about; undefined for all. */
  region: orUndefined(regionId),
});
/** A sign of rising demand for a resource, as one PoP shares it with the others. */
export type SharedSignal = Value<typeof sharedSignal>;

/** Signals that one PoP has received from outside the cluster. */
export const SIGNAL_TOPIC = gossipTopic({
  name: 'signal',
  id: 'signal/1',
  flood: false,
  message: messageCodec('signal', boxed(firstRows(sharedSignal, SIGNALS_MAX), 1)),
});
