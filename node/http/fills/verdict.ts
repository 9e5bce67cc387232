import { isDistress, isFailure } from '../../../protocol/core/origin-statuses.ts';
import { type SlicedFile, sliceOf } from '../../../protocol/core/slices.ts';
import { areStorable, TAGS_LENGTH_MAX, tagsFit } from '../../../protocol/core/wire/http-metadata.ts';
import type { EdgeContext } from '../cache/context.ts';
import { heldAfterFailure } from '../cache/lookup.ts';
import {
  boundBy,
  type Fetched,
  isReusable,
  lifetimeRuleOf,
  type StoredResponse,
  storedFields,
} from '../cache/stored-response.ts';
import { bodiless } from '../messages/messages.ts';
import { endOf } from '../proxy/endless.ts';
import { bornAtOf } from '../semantics/cache-policy.ts';
import { surrogateKeysOf } from '../semantics/surrogate-keys.ts';
import { variantFor } from '../semantics/variants.ts';
import { turnOf } from './background-turn.ts';
import type { FillRequest, Streaming, Uncacheable } from './fill.ts';
import { requiredStatusOf } from './fill-request.ts';
import { renewsSession } from './sessions.ts';
import { headFields } from './slices/slicer.ts';

// One judgment for each response to a fill: may it be stored? This file only reads. `evaluator.ts` has the effects.

/** Fields without which a head cannot name its slices. */
const VERSION_FIELDS = new Set(['etag', 'last-modified', 'content-encoding', 'vary']);

/** The facts that a verdict needs besides the request and its response. */
export interface Known {
  /** Set if a head is stored in place of the response. */
  readonly file: SlicedFile | undefined;
  /** Whether the last body of the URL did not end, and whether its last response could not be reused. */
  readonly wasEndless: boolean;
  readonly wasNotReusable: boolean;
}

export interface Storable {
  readonly kind: 'storable';
  readonly head: Pick<
    Streaming,
    | 'file'
    | 'originStatus'
    | 'headers'
    | 'cachedFor'
    | 'names'
    | 'variant'
    | 'lifetimeMs'
    | 'bornAt'
    | 'rule'
    | 'isReusable'
    | 'end'
  >;
  readonly tags: readonly string[];
  /** Whether only the end of the body shows that it is no live stream. */
  readonly mayBeEndless: boolean;
}

export interface Unstorable {
  readonly kind: 'unstorable';
  readonly why: Uncacheable;
  /**
   * What the PoP should remember about the URL.
   * - `distress`: it forgets why the last response was not stored.
   * - `reason`: it remembers `why`.
   * - `unshareable`: it also stops collapsing the requests for the URL.
   */
  readonly shows: 'nothing' | 'distress' | 'reason' | 'unshareable';
  /** See `Source.isStorable`. */
  readonly isStorable?: boolean;
  /** A mistake of the origin, for the log. */
  readonly fault?: string;
}

/** `stale`: the response is a failure, in whose place clients get the stored one. */
export type Verdict = Storable | Unstorable | { readonly kind: 'stale' };

export function verdictOn(
  context: EdgeContext,
  request: FillRequest,
  fetched: Fetched,
  known: Known,
): Verdict {
  const { response } = fetched;
  const status = known.file ? 200 : response.status;
  if (servesStale(context, request, status) && !renewsSession(request, response.headers))
    return { kind: 'stale' };
  // Do not store an error over a good response, which a higher stale-if-error limit could still serve.
  const held = heldAfter(context, request, status);
  if (held && !isFailure(held.status)) return unstorable('status', 'reason');
  // The origin has confirmed the client's own copy. That does not show whether the response may be stored.
  if (status === 304) return unstorable('partial', 'nothing');
  // Do not record a 408, 429 or 5xx as uncacheable, or waiting peers would give up the URL.
  if ((request.purpose === 'warming' || (request.isBackground && request.isForChild)) && isDistress(status))
    return unstorable('status', 'distress');
  if (status !== (requiredStatusOf(request) ?? status))
    return unstorable(status === 206 ? 'partial' : 'status', 'reason');
  return verdictOnHeaders(context, request, fetched, known);
}

function verdictOnHeaders(
  context: EdgeContext,
  request: FillRequest,
  fetched: Fetched,
  known: Known,
): Verdict {
  const { response, parent } = fetched;
  const { resolved } = request;
  const { file, wasEndless } = known;
  const { status, length = 0 } = file ? { status: 200 } : response;
  const policy = context.cachePolicyOf(resolved, { status, headers: response.headers }, response.receivedAt);
  const isFramed = response.framed || bodiless(status);
  const why =
    policy.refusal ?? (!isFramed ? 'framing' : length > context.options.maxObjectBytes ? 'size' : undefined);
  if (why) return unstorable(why, 'unshareable');
  // Do not store a parent's response without a lifetime, which could never be verified.
  // An audit must not repeat a request that may work only once, and a 304 would confirm a forged body.
  if (parent && policy.lifetimeMs === 0 && !request.isBackground && !sliceOf(resolved.key))
    return { ...unstorable('freshness', 'unshareable'), isStorable: true };
  const end = endOf(resolved, response, policy);
  if (end === 'doubtful' && wasEndless && known.wasNotReusable) return unstorable('event-stream', 'reason');
  if (file && policy.omit.some((name) => VERSION_FIELDS.has(name))) return unstorable('private', 'reason');
  const fields = storedFields(response, policy.omit);
  const headers = file ? headFields({ status, headers: fields }, file.size) : fields;
  if (!areStorable(headers)) return unstorable('size', 'reason');
  const tags = surrogateKeysOf(headers);
  if (!tagsFit(tags)) {
    const fault = `its surrogate keys have more than ${TAGS_LENGTH_MAX} characters`;
    return { ...unstorable('size', 'unshareable'), fault };
  }
  const variant = request.crossed?.variant ?? variantFor(request.lines, { status, headers });
  return {
    kind: 'storable',
    tags,
    mayBeEndless: end === 'doubtful' || (end === 'likely' && wasEndless),
    head: {
      file,
      originStatus: response.status,
      headers,
      cachedFor: boundBy(policy, resolved.effectiveRules, headers),
      names: policy.names,
      variant,
      lifetimeMs: policy.lifetimeMs,
      bornAt: bornAtOf(policy, headers, fetched.receivedAt),
      rule: lifetimeRuleOf(resolved.effectiveRules, policy, { status, headers }),
      isReusable: end !== 'doubtful' && isReusable(policy, variant, headers),
      end,
    },
  };
}

const unstorable = (why: Uncacheable, shows: Unstorable['shows']): Unstorable => ({
  kind: 'unstorable',
  why,
  shows,
});

/** Whether the clients of a fill get the stored response in place of one with this status. */
export function servesStale(context: EdgeContext, request: FillRequest, status: number): boolean {
  if (!isFailure(status)) return false;
  const validity = request.stored?.validity(context.deps.index);
  const isPurged = validity === 'stale' || validity === 'gone';
  // A 429 to a client's request may be meant for that client, so leave it to the stale policy below.
  if (request.staleIfError && !isPurged && (status !== 429 || turnOf(request))) return true;
  return context.stalePolicy.allows(heldAfter(context, request, status), request.lines, status);
}

/** Returns the stored response for a client whose fill has got an error. */
function heldAfter(context: EdgeContext, request: FillRequest, status: number): StoredResponse | undefined {
  const { resolved, lines, stored, isBackground } = request;
  const isAwaited = !sliceOf(resolved.key) && !isBackground;
  return isFailure(status) && isAwaited ? heldAfterFailure(context, resolved, lines, stored) : undefined;
}
