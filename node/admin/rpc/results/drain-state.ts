import * as v from 'valibot';
import type { PopId } from '../../../../protocol/core/ids.ts';
import type { Drains } from '../../../../protocol/routing/drains.ts';
import { instant as formatInstant, printable } from '../../../platform/terminal.ts';
import { instant, nullable, text } from './fields.ts';
import { type Naming, popName } from './names.ts';

/** A drain in a result. */
export const drainState = v.pipe(
  nullable(
    v.object({
      since: instant('When the drain began'),
      until: nullable(instant('When it ends by itself')),
      reason: text('Reason that the operator gave; may be empty'),
      by: text('Name of the PoP on which the command ran'),
    }),
  ),
  v.description('The drain of the PoP; null if it is not drained'),
);
type DrainState = v.InferOutput<typeof drainState>;

export interface DrainNeeds extends Pick<Naming, 'nameOf'> {
  readonly drains: Drains;
}

export function drainStateOf(daemon: DrainNeeds, pop: PopId): DrainState {
  const notice = daemon.drains.of(pop);
  if (!notice) return null;
  const { since, until, reason } = notice.body;
  return { since, until, reason, by: popName(daemon, notice.issuer) };
}

/** Returns one line for each PoP that is drained. */
export const drainLines = (
  pops: readonly { readonly name: string; readonly drain: DrainState }[],
): string[] =>
  pops.flatMap(({ name, drain }) => {
    if (!drain) return [];
    const by = drain.by === name ? '' : ` by ${drain.by}`;
    const until = drain.until === null ? '' : ` until ${formatInstant(drain.until)}`;
    const reason = drain.reason === '' ? '' : `: ${drain.reason}`;
    return printable(`${name} is drained${by} since ${formatInstant(drain.since)}${until}${reason}`);
  });
