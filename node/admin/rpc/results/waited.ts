import * as v from 'valibot';
import {
  entriesOf,
  WAIT_NAMES,
  WAITS,
  type Waited,
  type WaitName,
} from '../../../../protocol/admin/monitoring/waited.ts';
import { span } from '../../../platform/terminal.ts';
import { number } from './fields.ts';

/** Share of the whole time below which a wait is left out of a line. */
const NOTABLE_SHARE = 0.05;

const timeOf = (name: WaitName) => v.exactOptional(number(`${WAITS[name]}, ms`));
const times = Object.fromEntries(WAIT_NAMES.map((name) => [name, timeOf(name)])) as Record<
  WaitName,
  ReturnType<typeof timeOf>
>;

export const waitedMs = (description: string) => v.pipe(v.object(times), v.description(description));

/** Like `span`, but keeps the tenths of a few seconds, so that the parts of a time add up. */
export const waitSpan = (ms: number): string =>
  ms >= 1_000 && ms < 10_000 ? `${(ms / 1_000).toFixed(1)} s` : span(ms);

/** Returns the waits that matter, longest first, each with its ms and its share of all. */
export function notableWaits(waited: Waited = {}): { name: WaitName; ms: number; share: number }[] {
  const totalMs = Object.values(waited).reduce((sum, ms) => sum + ms, 0);
  return entriesOf(waited)
    .map(([name, ms]) => ({ name, ms, share: ms / totalMs }))
    .filter(({ share }) => share >= NOTABLE_SHARE)
    .sort((a, b) => b.ms - a.ms);
}
