import type { Compared } from '../../../protocol/admin/checks/ledger.ts';
import type { DifferenceCause } from '../../../protocol/admin/checks/messages.ts';
import { type CheckSample, partsBetween } from '../../../protocol/admin/checks/noise.ts';
import { type Traits, traitsBetween } from '../../../protocol/admin/checks/traits.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { areSame, validatorsAgree } from '../../../protocol/core/fingerprint.ts';
import { reuseOf } from '../cache/lookup.ts';
import type { Source } from '../cache/source.ts';
import { firstOf } from '../semantics/fields.ts';
import type { ResponseHead } from '../semantics/variants.ts';
import { isRefusal, traitsOfRequest } from './samples.ts';
import { comparedOf, count, type Shadowed } from './shadow-requests.ts';
import type { Evaluated, Shadow, Shadows } from './shadows.ts';

/** Maximum numbers of shadows with differences that wait for their explanation, and of the differences of one. */
const UNEXPLAINED_MAX = { shadows: 512, differences: 8 };

/** The response that the client has received under the live rules. */
export interface ReceivedResponse extends Evaluated {
  readonly source: Source;
  /** Demand ms. */
  readonly at: number;
  /** Whether it was no range or 304, and was read to its end. */
  readonly isWhole: boolean;
  readonly waitMs: number;
  readonly bytes: number;
}

interface Unexplained extends Pick<Shadowed, 'records'> {
  readonly compared: Compared;
  readonly traits: Traits;
}

/** Compares the responses that clients get with the shadows that they would have got. */
export class ShadowComparisons {
  readonly #shadows: Shadows;
  readonly #unexplained = new BoundedMap<string, readonly Unexplained[]>(UNEXPLAINED_MAX.shadows);

  constructor(shadows: Shadows) {
    this.#shadows = shadows;
  }

  /** Returns false if the live rule would now fetch the response, so that its shadow must be filled. */
  async withShadow(shadowed: Shadowed, received: ReceivedResponse): Promise<boolean> {
    const { request, resolved } = shadowed;
    const reuse = (one: Shadow) => reuseOf(one, request, received.at);
    // Equal validators would bring a 304, and so the stored body, even if the origin has another one for this client.
    const isConfirmed = ({ fingerprint }: Shadow) =>
      fingerprint.status === received.status && validatorsAgree(fingerprint, received.fingerprint) === true;
    const lasts = (one: Shadow) =>
      reuse(one) === 'fresh' || (one.stored.lifetimeMs === 0 && isConfirmed(one));
    const shadow = await this.#shadows.find(resolved, request.lines, lasts);
    if (!shadow) return false;
    const wouldHit = reuse(shadow) !== 'revalidate';
    // Also compare a refusal with an expired shadow: a little earlier, the cache would have served this client.
    const isNearMiss =
      isRefusal(received.status) && shadow.stored.lifetimeMs > 0 && shadow.stored.status < 400;
    if (wouldHit && !wasHit(received))
      count(shadowed, { savedHits: 1, savedMs: received.waitMs, savedBytes: received.bytes });
    if (!wouldHit && !isNearMiss && !isConfirmed(shadow)) return false;
    this.#compare(shadowed, received, shadow);
    return isNearMiss || (shadow.validity === 'valid' && lasts(shadow));
  }

  #compare(shadowed: Shadowed, received: ReceivedResponse, shadow: Shadow): void {
    const { names, replica } = shadow.stored;
    const { records, request } = shadowed;
    const traits = traitsOfRequest(request, names);
    const compared = compare(shadowed, received, shadow, traitsBetween(shadow.traits, traits));
    if (!compared) return;
    const id = replica.key16 + replica.content;
    const open = this.#unexplained.get(id) ?? [];
    if (compared.parts.length === 0) {
      // The stored response has come again, so no edit caused the open differences. Blame the request, or chance.
      for (const one of open) {
        const isOwn = traitsBetween(one.traits, traits).some((trait) => one.compared.traits.includes(trait));
        explain(one, one.compared, isOwn ? 'request' : 'random');
      }
      this.#unexplained.delete(id);
    } else if (isRefusal(received.status) || (!received.isShareable && received.status < 400))
      explain(shadowed, compared, 'request');
    else if (wasEdited(shadow.stored, received)) explain(shadowed, compared, 'time');
    else if (open.length < UNEXPLAINED_MAX.differences)
      this.#unexplained.set(id, [...open, { records, ...structuredClone({ compared, traits }) }]);
  }
}

export const wasHit = ({ source }: ReceivedResponse): boolean =>
  source.kind === 'hit' || source.kind === 'stale';

/**
 * Counts and lists how a response differs from the one that the rules would have `served`, without an explanation yet.
 * Returns `undefined` if the two cannot be compared.
 */
export function compare(
  shadowed: Shadowed,
  received: ReceivedResponse,
  served: Omit<CheckSample, 'text'>,
  traits: readonly string[],
): Compared | undefined {
  const compared = comparedOf(shadowed, partsBetween(served, received), traits);
  const losesCookie =
    received.policy.omit.includes('set-cookie') && firstOf(received.headers, 'set-cookie') !== undefined;
  if (compared.parts.length > 0) enter(shadowed, compared, 'unknown');
  else if (losesCookie) enter(shadowed, { ...compared, parts: ['set-cookie'] }, 'rule');
  else if (areSame(served.fingerprint, received.fingerprint, 'body')) enter(shadowed, compared, undefined);
  else return void enterUncompared(shadowed);
  if (wasHit(received)) count(shadowed, { comparedHits: 1 });
  return compared;
}

/** Records a comparison. Without a cause, the responses were equal. */
export function enter(
  { records, action, resolved }: Shadowed,
  compared: Compared,
  cause: DifferenceCause | undefined,
): void {
  for (const record of records) {
    record.add(compared, cause);
    record.coverage.compared(compared.target, action ? [action.rule.name] : resolved.effectiveRules.names);
  }
}

/** Records that the rules may have given a client another response, and that no comparison tells. */
export function enterUncompared(shadowed: Shadowed): void {
  count(shadowed, { uncompared: 1 });
  for (const { coverage } of shadowed.records) coverage.missed(comparedOf(shadowed).target);
}

export function explain(
  { records }: Pick<Shadowed, 'records'>,
  compared: Compared,
  cause: DifferenceCause,
): void {
  for (const record of records) record.explain(compared, cause);
}

/** Whether Last-Modified shows a change since the fill. That of a generated page is always the present, and shows nothing. */
function wasEdited(stored: ResponseHead, current: ResponseHead): boolean {
  const timeOf = ({ headers }: ResponseHead, name: string) => Date.parse(firstOf(headers, name) ?? '');
  const filledAt = timeOf(stored, 'date');
  return timeOf(stored, 'last-modified') < filledAt && filledAt <= timeOf(current, 'last-modified');
}
