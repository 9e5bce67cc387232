import { PresageError } from '../../../protocol/core/errors.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { isDenial, isDistress, isFailure, isRefusal } from '../../../protocol/core/origin-statuses.ts';
import { exceeds } from '../../../protocol/core/ports/metrics.ts';
import { isParticular, type Replica } from '../../../protocol/core/replica.ts';
import { sliceOf } from '../../../protocol/core/slices.ts';
import { areStorable, TAGS_LENGTH_MAX, tagsFit } from '../../../protocol/core/wire/http-metadata.ts';
import type { Discarded } from '../../../protocol/replication/parent-messages.ts';
import type { EdgeContext } from '../cache/context.ts';
import { heldAfterFailure } from '../cache/lookup.ts';
import {
  type Fetched,
  isReusable,
  lifetimeRuleOf,
  type StoredResponse,
  storedFields,
} from '../cache/stored-response.ts';
import { bodiless } from '../messages/messages.ts';
import type { OriginHead } from '../origins/origin.ts';
import { bornAtOf } from '../semantics/cache-policy.ts';
import { surrogateKeysOf } from '../semantics/surrogate-keys.ts';
import { unknownPartOf, variantFor } from '../semantics/variants.ts';
import { turnOf } from './background-turn.ts';
import type { Cacheability } from './cacheability.ts';
import type { CommonVariants } from './common-variants.ts';
import { endOf } from './endless.ts';
import type { Fill, FillOutcome, FillRequest, Uncacheable } from './fill.ts';
import { isOwnRequest, requiredStatusOf } from './fill-request.ts';
import { FillWriter } from './fill-writer.ts';
import { renewsSession } from './sessions.ts';
import { headFields, type Slicer } from './slices/slicer.ts';
import { validated } from './stripped-responses.ts';
import type { Obtained } from './upstream.ts';
import type { UrlRecords } from './url-records.ts';
import { withdrawExpired } from './withdrawals.ts';

/** Fields without which a head cannot name its slices. */
const VERSION_FIELDS = new Set(['etag', 'last-modified', 'content-encoding', 'vary']);

/** The members of `Fills` that an evaluator needs. */
interface EvaluatorParts {
  readonly records: UrlRecords;
  readonly slicer: Slicer;
  readonly cacheability: Cacheability;
  readonly commonVariants: CommonVariants;
  noteVary(key16: Key16, names: readonly string[]): void;
  publish(fill: Fill, request: Pick<FillRequest, 'resolved' | 'lines' | 'stored'>): void;
  withdraw(fill: Fill): void;
}

/** Decides what becomes of the response to a fill: whether it is stored, whole or in slices, and who may join it. */
export class Evaluator {
  readonly #context: EdgeContext;
  readonly #fills: EvaluatorParts;
  readonly #writer: FillWriter;

  constructor(context: EdgeContext, fills: EvaluatorParts) {
    this.#context = context;
    this.#fills = fills;
    this.#writer = new FillWriter(context, fills.cacheability, (fill) => fills.withdraw(fill));
  }

  /** Ends a fill whose response no client may get. */
  discard(fill: Fill, why: Discarded): FillOutcome {
    this.#fills.withdraw(fill);
    this.#fills.cacheability.explain(fill.key16, 'cookie');
    return { kind: 'discarded', why };
  }

  /** Returns the outcome of a fill. The response to a stripped request must first pass `stripped-responses.ts`. */
  async validate(fill: Fill, request: FillRequest, obtained: Obtained): Promise<FillOutcome> {
    const { stripped } = request;
    if (!stripped || obtained.kind === 'stored') return this.#conclude(fill, request, obtained);
    const { response } = obtained.fetched;
    // Pass a denial or overload on to the child, which must learn of it and validates the response itself.
    const isOfParent = request.isForChild && (isDenial(response.status) || isDistress(response.status));
    if (isOfParent || this.#servesStale(request, response.status))
      return this.#conclude(fill, request, obtained);
    const result = await validated(this.#context, request.resolved, stripped, response);
    if (typeof result !== 'string')
      return this.#conclude(fill, request, {
        ...obtained,
        fetched: { ...obtained.fetched, response: result },
      });
    if (result === 'refused') this.#withdrawExpired(request, response);
    return this.discard(fill, result);
  }

  /** An origin may refuse background requests, or the credentials of one reader, and still serve other clients. */
  #withdrawExpired(request: FillRequest, response: OriginHead, successor?: Replica): void {
    if (!isOwnRequest(request) && request.lane !== 'authorized' && !sliceOf(request.resolved.key))
      void withdrawExpired(this.#context, request.resolved, request.stored, response, successor);
  }

  /** Returns the stored response for a client whose fill has got an error. */
  #heldAfter(
    { resolved, lines, stored, isBackground }: FillRequest,
    status: number,
  ): StoredResponse | undefined {
    const isAwaited = !sliceOf(resolved.key) && !isBackground;
    return isFailure(status) && isAwaited
      ? heldAfterFailure(this.#context, resolved, lines, stored)
      : undefined;
  }

  #servesStale(request: FillRequest, status: number): boolean {
    if (!isFailure(status)) return false;
    // A 429 to a client's request may be meant for that client, so leave it to the stale policy below.
    if (request.staleIfError && (status !== 429 || turnOf(request))) return true;
    return this.#context.stalePolicy.allows(this.#heldAfter(request, status), request.lines, status);
  }

  #conclude(fill: Fill, request: FillRequest, obtained: Obtained): FillOutcome {
    if (obtained.kind === 'stored') {
      const { lifetimeMs, status } = this.#context.stored(obtained.replica);
      // Keep the fill open to others. A pull goes on without its client, and the next one would start a second beside it.
      if (obtained.how === 'peer') fill.waiters.retain();
      if (sliceOf(request.resolved.key)) return obtained;
      if (lifetimeMs === 0) this.#notReusable(request, status);
      // Do not turn collapsing on for a peer's replica, which may be older than the last uncacheable response.
      else if (obtained.how === 'peer') this.#fills.cacheability.wasReusable(request.resolved);
      else this.#fills.cacheability.reusable(request.resolved, unknownPartOf(request.lines));
      return obtained;
    }
    if (obtained.kind === 'replaced') return { ...obtained.fetched, kind: 'uncacheable', why: 'partial' };
    const outcome = this.evaluate(fill, request, obtained.fetched);
    if (outcome.kind === 'uncacheable' && outcome.why !== 'overload')
      this.#withdrawExpired(request, outcome.response);
    if (outcome.kind === 'streaming' && isRefusal(outcome.status) && request.stored?.status === 200)
      void outcome.stored.then((replica) =>
        this.#withdrawExpired(request, obtained.fetched.response, replica),
      );
    if (outcome.kind === 'streaming' && isParticular(outcome.variant))
      void outcome.stored.then((replica) => replica && this.#fills.commonVariants.consider(request, replica));
    return outcome;
  }

  #notReusable({ resolved, lines, crossed }: FillRequest, status: number): void {
    if (!crossed && !sliceOf(resolved.key))
      this.#fills.cacheability.notReusable(resolved, unknownPartOf(lines), status);
  }

  /** Begins to store a response, or returns why it cannot be stored. */
  evaluate(fill: Fill, request: FillRequest, fetched: Fetched): FillOutcome {
    const { options, limits } = this.#context;
    const { response } = fetched;
    const file = this.#fills.slicer.fileOf(request, response);
    const { status, length = 0 } = file ? { status: 200 } : response;
    const { resolved, lines } = request;
    const { key16 } = resolved;
    const { cacheability } = this.#fills;
    const isSlice = sliceOf(resolved.key) !== undefined;
    if (this.#servesStale(request, status) && !renewsSession(request, response.headers)) {
      response.body.destroy();
      const error = new PresageError('ORIGIN_UNREACHABLE', `the origin responded with status ${status}`, {
        status,
      });
      return { kind: 'failed', error };
    }
    const uncacheable = (why: Uncacheable, isStorable = false): FillOutcome => {
      cacheability.explain(key16, why);
      return { kind: 'uncacheable', why, isStorable, ...fetched };
    };
    // Do not store an error over a good response, which a higher stale-if-error limit could still serve.
    const held = this.#heldAfter(request, status);
    if (held && !isFailure(held.status)) return uncacheable('status');
    // The origin has confirmed the client's own copy. That does not show whether the response may be stored.
    if (response.status === 304) return { ...fetched, kind: 'uncacheable', why: 'partial' };
    const wasEndless = cacheability.whyUncacheable(key16) === 'event-stream';
    cacheability.explain(key16, undefined);
    // Remember the refusal: the origin wants credentials, which no background request has.
    if (request.isBackground && (status === 401 || status === 403)) cacheability.refused(resolved);
    // Do not record a 408, 429 or 5xx as uncacheable, or waiting peers would give up the URL.
    if ((request.purpose === 'warming' || (request.isBackground && request.isForChild)) && isDistress(status))
      return { ...fetched, kind: 'uncacheable', why: 'status' };
    if (status !== (requiredStatusOf(request) ?? status))
      return uncacheable(status === 206 ? 'partial' : 'status');
    const policy = this.#context.cachePolicyOf(
      resolved,
      { status, headers: response.headers },
      response.receivedAt,
    );
    const framed = response.framed || bodiless(status);
    const why =
      policy.refusal ?? (!framed ? 'framing' : length > options.maxObjectBytes ? 'size' : undefined);
    // Do not store a parent's response without a lifetime, which could never be verified.
    // An audit must not repeat a request that may work only once, and a 304 would confirm a forged body.
    const needsOrigin = fetched.parent && policy.lifetimeMs === 0 && !request.isBackground && !isSlice;
    if (why || needsOrigin) {
      this.#notReusable(request, status);
      return uncacheable(why ?? 'freshness', !why);
    }
    const end = endOf(resolved, response, policy);
    // Turn collapsing on only once such a body has ended, or a further client would start in a live stream's past.
    const mayBeEndless = end === 'doubtful' || (end === 'likely' && wasEndless);
    if (end === 'doubtful' && wasEndless && cacheability.wasNotReusable(key16))
      return uncacheable('event-stream');
    const fields = storedFields(response, policy.omit);
    const headers = file ? headFields(fields, file.size) : fields;
    if (file && policy.omit.some((name) => VERSION_FIELDS.has(name))) return uncacheable('private');
    if (!areStorable(headers) || exceeds(limits.key, request.resolved.key.length)) return uncacheable('size');
    const tags = surrogateKeysOf(headers);
    fill.tags = [...fill.tags, ...tags];
    if (!tagsFit(tags)) {
      const reason = `its surrogate keys have more than ${TAGS_LENGTH_MAX} characters`;
      this.#writer.notStored(request.resolved, new PresageError('ORIGIN_PROTOCOL', reason));
      this.#notReusable(request, status);
      return uncacheable('size');
    }
    const { names, lifetimeMs } = policy;
    this.#fills.noteVary(key16, names);
    const variant = request.crossed?.variant ?? variantFor(lines, { status, headers });
    if (exceeds(limits.variant, variant.length)) return uncacheable('vary');
    if (!this.#writer.backlog.accepts(file || isSlice ? 0 : response.length)) return uncacheable('overload');
    this.#context.deps.cluster?.audits?.observeLifetime(request.resolved.site.id, lifetimeMs);
    if (lifetimeMs === 0 && !isSlice) {
      // Each request needs its own revalidation, so collapsing would only delay it.
      this.#notReusable(request, status);
      this.#fills.withdraw(fill);
    } else if (!request.crossed || !isParticular(variant)) {
      const record = () => cacheability.reusable(resolved, unknownPartOf(lines));
      if (mayBeEndless) void fill.done.then((replica) => replica && record());
      else if (!isSlice) record();
      if (!request.uncollapsed && !fill.invalidated)
        this.#fills.publish(fill, { resolved, lines, stored: undefined });
    }
    this.#context.partials.drop(key16);
    return this.#writer.stream(
      fill,
      request,
      file ? this.#fills.slicer.cutHead(file, fetched, request, fill) : fetched,
      {
        file,
        originStatus: response.status,
        headers,
        names,
        variant,
        lifetimeMs,
        bornAt: bornAtOf(policy, headers, fetched.receivedAt),
        rule: lifetimeRuleOf(resolved.effectiveRules, policy, { status, headers }),
        isReusable: end !== 'doubtful' && isReusable(policy, variant, headers),
        end,
      },
    );
  }
}
