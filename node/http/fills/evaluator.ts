import { PresageError } from '../../../protocol/core/errors.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { isDenial, isDistress, isRefusal } from '../../../protocol/core/origin-statuses.ts';
import { exceeds } from '../../../protocol/core/ports/metrics.ts';
import { isParticular, type Replica } from '../../../protocol/core/replica.ts';
import { sliceOf } from '../../../protocol/core/slices.ts';
import type { Discarded } from '../../../protocol/replication/parent-messages.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Fetched } from '../cache/stored-response.ts';
import type { OriginHead } from '../origins/origin.ts';
import { unknownPartOf } from '../semantics/variants.ts';
import type { Cacheability } from './cacheability.ts';
import type { CommonVariants } from './common-variants.ts';
import type { Fill, FillOutcome, FillRequest, Uncacheable } from './fill.ts';
import { isOwnRequest } from './fill-request.ts';
import { FillWriter } from './fill-writer.ts';
import type { Slicer } from './slices/slicer.ts';
import { validated } from './stripped-responses.ts';
import type { Obtained } from './upstream.ts';
import type { UrlRecords } from './url-records.ts';
import { type Storable, servesStale, type Unstorable, verdictOn } from './verdict.ts';
import { withdrawExpired } from './withdrawals.ts';

/** The members of `Fills` that an evaluator needs. */
interface EvaluatorParts {
  readonly records: UrlRecords;
  readonly slicer: Slicer;
  readonly cacheability: Cacheability;
  readonly commonVariants: CommonVariants;
  noteVary(key16: Key16, names: readonly string[]): void;
  nameOf(request: Pick<FillRequest, 'resolved' | 'lines' | 'stored'>): string;
}

/** Stores or passes on the response to a fill, as `verdict.ts` decides, and remembers whether its URL is cacheable. */
export class Evaluator {
  readonly #context: EdgeContext;
  readonly #fills: EvaluatorParts;
  readonly #writer: FillWriter;

  constructor(context: EdgeContext, fills: EvaluatorParts) {
    this.#context = context;
    this.#fills = fills;
    this.#writer = new FillWriter(context, fills.cacheability);
  }

  /** Ends a fill whose response no client may get. */
  discard(fill: Fill, why: Discarded): FillOutcome {
    fill.withdraw();
    // Keep a known reason, or the attempt of a child would make this PoP strip its own requests again.
    const { cacheability } = this.#fills;
    cacheability.explain(fill.key16, cacheability.whyUncacheable(fill.key16) ?? 'cookie');
    return { kind: 'discarded', why };
  }

  /** Returns the outcome of a fill. The response to a stripped request must first pass `stripped-responses.ts`. */
  async validate(fill: Fill, request: FillRequest, obtained: Obtained): Promise<FillOutcome> {
    const { stripped } = request;
    if (!stripped || obtained.kind === 'stored') return this.#conclude(fill, request, obtained);
    const { response } = obtained.fetched;
    // Pass a denial or overload on to the child, which must learn of it and validates the response itself.
    const isOfParent = request.isForChild && (isDenial(response.status) || isDistress(response.status));
    if (isOfParent || servesStale(this.#context, request, response.status))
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
    // Withdraw nothing if only this PoP cannot store the response. The purge would end stale use at all PoPs.
    if (outcome.kind === 'uncacheable' && outcome.why !== 'overload' && !outcome.isStorable)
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
    const { slicer, cacheability } = this.#fills;
    const { response } = fetched;
    const { resolved, isBackground } = request;
    const file = slicer.fileOf(request, response);
    const verdict = verdictOn(this.#context, request, fetched, {
      file,
      wasEndless: cacheability.whyUncacheable(resolved.key16) === 'event-stream',
      wasNotReusable: cacheability.wasNotReusable(resolved.key16),
    });
    if (verdict.kind === 'stale') {
      const { status } = response;
      response.body.destroy();
      const error = new PresageError('ORIGIN_UNREACHABLE', `the origin responded with status ${status}`, {
        status,
      });
      return { kind: 'failed', error };
    }
    // Remember the refusal: the origin wants credentials, which no background request has.
    if (isBackground && (response.status === 401 || response.status === 403)) cacheability.refused(resolved);
    if (verdict.kind === 'unstorable') {
      if (verdict.shows === 'unshareable') this.#notReusable(request, file ? 200 : response.status);
      return this.#pass(request, fetched, verdict);
    }
    const why = this.#whyNoRoom(request, fetched, verdict);
    return why
      ? this.#pass(request, fetched, { why, shows: 'reason' })
      : this.#store(fill, request, fetched, verdict);
  }

  #pass(request: FillRequest, fetched: Fetched, verdict: Omit<Unstorable, 'kind'>): FillOutcome {
    const { why, shows, isStorable = false, fault } = verdict;
    const { cacheability } = this.#fills;
    if (shows !== 'nothing')
      cacheability.explain(request.resolved.key16, shows === 'distress' ? undefined : why);
    if (fault) this.#writer.notStored(request.resolved, new PresageError('ORIGIN_PROTOCOL', fault));
    return { kind: 'uncacheable', why, isStorable, ...fetched };
  }

  /** Checks the limits of this PoP, which count their rejections. */
  #whyNoRoom({ resolved }: FillRequest, { response }: Fetched, { head }: Storable): Uncacheable | undefined {
    const { limits } = this.#context;
    if (exceeds(limits.key, resolved.key.length)) return 'size';
    this.#fills.noteVary(resolved.key16, head.names);
    if (exceeds(limits.variant, head.variant.length)) return 'vary';
    return this.#writer.backlog.accepts(head.file || sliceOf(resolved.key) ? 0 : response.length)
      ? undefined
      : 'overload';
  }

  #store(
    fill: Fill,
    request: FillRequest,
    fetched: Fetched,
    { head, tags, mayBeEndless }: Storable,
  ): FillOutcome {
    const { cacheability, slicer } = this.#fills;
    const { resolved, lines } = request;
    const { file, lifetimeMs, variant } = head;
    const isSlice = sliceOf(resolved.key) !== undefined;
    fill.receivedHead(tags);
    cacheability.explain(resolved.key16, undefined);
    this.#context.deps.cluster?.audits?.observeLifetime(resolved.site.id, lifetimeMs);
    if (lifetimeMs === 0 && !isSlice) {
      // Each request needs its own revalidation, so collapsing would only delay it.
      this.#notReusable(request, file ? 200 : head.originStatus);
      fill.withdraw();
    } else if (!request.crossed || !isParticular(variant)) {
      const record = () => cacheability.reusable(resolved, unknownPartOf(lines));
      // Turn collapsing on only once such a body has ended, or a further client would start in a live stream's past.
      if (mayBeEndless) void fill.done.then((replica) => replica && record());
      else if (!isSlice) record();
      if (!request.uncollapsed) fill.publish(this.#fills.nameOf({ resolved, lines, stored: undefined }));
    }
    const { partials } = this.#context;
    if (partials.supersedes(fetched.ticket, head)) fill.outdate();
    else partials.drop(resolved.key16);
    return this.#writer.stream(
      fill,
      request,
      file ? slicer.cutHead(file, fetched, request, fill) : fetched,
      head,
    );
  }
}
