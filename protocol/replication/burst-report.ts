import * as v from 'valibot';
import { idBytes, type Key16 } from '../core/ids.ts';
import { gossipTopic } from '../core/ports/gossip.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { key16, rows, uint } from '../core/wire/schemas.ts';

/** A burst of requests that one PoP counted within seconds. */
export interface BurstReport {
  readonly key16: Key16;
  readonly size: number;
  /** Requests that are expected in the next minute, at all PoPs. 0 for the first few requests; see `Trends`. */
  readonly expected: number;
}

/** Maximum number of reports per message. */
export const BURST_REPORTS_MAX = 32;

const BURST_TOPIC_1 = gossipTopic({
  name: 'rising',
  id: 'rising/1',
  flood: true,
  // `[1, [[key16, size, expected]…]]`
  message: messageCodec(
    'rising',
    v.strictTuple([v.literal(1), rows(v.strictTuple([key16, uint(), uint(0x7fff_ffff)]), BURST_REPORTS_MAX)]),
    (reports: readonly BurstReport[]) => [
      1,
      reports
        .slice(0, BURST_REPORTS_MAX)
        .map(({ key16: key, size, expected }) => [idBytes(key), size, expected]),
    ],
    ([, reports]) => reports.map(([key, size, expected]): BurstReport => ({ key16: key, size, expected })),
  ),
});

/** Bursts of demand that a PoP has counted. The versions differ only in that the second may bypass gossipsub. */
export const BURST_TOPIC = gossipTopic({ ...BURST_TOPIC_1, id: 'rising/2', older: [BURST_TOPIC_1] });
