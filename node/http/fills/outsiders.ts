import type { SiteId } from '../../../protocol/core/ids.ts';
import { isDistress, isRefusal } from '../../../protocol/core/origin-statuses.ts';
import { PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { hasFileTrait } from '../../../protocol/sites/file-types.ts';
import type { Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { freshen } from '../cache/freshen.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { ticketFor } from '../cache/ticket.ts';
import { formatOf } from '../formats/formats.ts';
import { Cancellation } from '../messages/cancellation.ts';
import { discard } from '../origins/bodies.ts';
import { CACHED_FOR_FIELD, FOR_ALL } from '../semantics/cached-for.ts';
import { type Fields, firstOf, withoutFields } from '../semantics/fields.ts';
import { isRegistryManifest } from '../semantics/named-content.ts';
import { confirms, isProvisional, revalidationFields } from '../semantics/validators.ts';
import type { Fill, FillOutcome, FillRequest, SharedRequest, Streaming } from './fill.ts';
import { fillFor } from './fill-request.ts';
import { fetchDirectly } from './origin-fetch.ts';
import { detached, repeatedRequest } from './requests.ts';
import { withProof } from './revalidations.ts';
import { PASS_MS, type UrlRecords } from './url-records.ts';

// Opens a response that only a preset lets Presage share to other addresses (`semantics/cached-for.ts`). A background
// request states an address that is in no allow list. If the origin confirms the response to that *outsider*, all may get it.
//
// A client fetches /app.zip through PoP A, and a second one requests it at B. B copies it from A, and asks A for a younger
// response. A revalidates it as an outsider, once for all PoPs, and the second client waits for that.
//
// - Copies, pages and their parts are confirmed ahead. Any other response costs nothing while only one client requests it.
// - After a refusal, each address revalidates the response with its own request, and gets what the origin sends to that.
// - An error or a redirect to a login is never opened. It may be the origin's refusal of that one address.

/** Time that a client waits for the PoP that has fetched a response, real ms. */
const SOURCE_MS = 2_000;

/** Time after a refusal in which nothing of its site is confirmed ahead, so that the log of an intranet does not fill, real ms. */
const PAUSE_MS = 3_600_000;

type Head = Pick<StoredResponse, 'status'> & Pick<Replica, 'variant' | 'clientHeaders'>;

/** The members of `Fills` that confirmations need. */
interface Joining {
  readonly records: UrlRecords;
  join(request: FillRequest): { readonly fill: Fill; readonly leader: boolean };
}

/** Asks the origin whether responses are for all addresses. */
export class Outsiders {
  readonly #context: EdgeContext;
  readonly #fills: Joining;
  /** The time until which nothing of a site is confirmed ahead, monotonic ms. */
  readonly #pausedUntil = new Map<SiteId, number>();
  readonly #arriving = new WeakMap<Streaming, Promise<boolean>>();

  constructor(context: EdgeContext, fills: Joining) {
    this.#context = context;
    this.#fills = fills;
  }

  /** Whether an outsider could get a response. */
  mayOpen({ key16 }: Resolved, status: number): boolean {
    const { refusedUntil = 0 } = this.#fills.records.get(key16);
    return !isRefusal(status) && this.#context.deps.clock.monotonic() >= refusedUntil;
  }

  /** Starts or joins the fill that revalidates a response as an outsider. Returns `undefined` if that would be in vain. */
  confirm(resolved: Resolved, stored: StoredResponse, network?: string): Fill | undefined {
    const { variant, provenance, receivedAt } = stored.replica;
    const { status, clientHeaders } = stored;
    const outgoing = this.#requestFor(resolved, { status, variant, clientHeaders }, network);
    if (!outgoing) return undefined;
    const source = resolved.site.shield === 'off' ? undefined : provenance?.sources[0]?.pop;
    const maxAgeMs = Math.max(0, Math.floor(this.#context.deps.demand.now() - receivedAt) - 1);
    const younger = source && { variant, maxAgeMs, isUnread: false, timeoutMs: SOURCE_MS, source };
    const { fill, leader } = this.#fills.join(
      fillFor('outsider', outgoing, {
        stored,
        source: stored.usedAt > 0 ? 'client' : stored.replica.source,
        ...(younger ? { younger } : { skipsPeers: true }),
      }),
    );
    if (leader) void fill.outcome.then((outcome) => this.#ended(resolved, outcome));
    return fill;
  }

  /**
   * Confirms a page, or a part of one, as soon as it is stored, so that its second visitor need not wait. It must be a file
   * with a date, because a program would do its work again.
   */
  confirmAhead({ resolved, purpose, isForChild }: FillRequest, stored: StoredResponse): void {
    const { deps, options } = this.#context;
    const { cachedFor, isReusable, headers } = stored;
    if (!cachedFor || !isReusable || purpose === 'outsider' || !options.makesBackgroundRequests) return;
    const isFile = firstOf(headers, 'last-modified') !== undefined && !isProvisional(headers);
    const isOfPage = hasFileTrait(resolved.key, 'part') || formatOf(resolved.path, headers) === 'html';
    const isPaused = deps.clock.monotonic() < (this.#pausedUntil.get(resolved.site.id) ?? 0);
    // Skip a fill for a child, because the child starts the confirmation when it has stored the response.
    if (isFile && isOfPage && !isPaused && !isForChild) this.confirm(resolved, stored);
  }

  /** Whether the origin confirms a long body that is still arriving, so that other addresses can read along. Never rejects. */
  confirmArriving(resolved: Resolved, streaming: Streaming, clientHeaders: string): Promise<boolean> {
    return this.#arriving.getOrInsertComputed(streaming, () =>
      this.#askWhileArriving(resolved, streaming, clientHeaders).catch(() => false),
    );
  }

  async #askWhileArriving(resolved: Resolved, streaming: Streaming, clientHeaders: string): Promise<boolean> {
    const context = this.#context;
    const { status, variant, headers, length, file } = streaming;
    const isShort = file || isRegistryManifest(resolved) || (length !== undefined && length <= PIECE_BYTES);
    const conditions = isShort ? [] : revalidationFields(headers);
    const outgoing = conditions.length > 0 && this.#requestFor(resolved, { status, variant, clientHeaders });
    if (!outgoing) return false;
    const how = { ticket: ticketFor(context, resolved), stored: undefined, fills: 'resource' } as const;
    const send = (fields: Fields, method: string) =>
      fetchDirectly(context, outgoing, fields, { ...how, method, signal: new Cancellation() });
    const answer = await send(conditions, 'GET');
    discard(answer.response);
    this.#answered(resolved, answer.response.status);
    if (answer.response.status !== 304) return false;
    const fetched = await withProof(answer, { headers, size: length }, () => send([], 'HEAD'));
    if (!fetched || !confirms(fetched.response.headers, headers, fetched.response.receivedAt)) return false;
    streaming.headers = [...withoutFields(headers, CACHED_FOR_FIELD), FOR_ALL];
    streaming.cachedFor = undefined;
    void streaming.stored.then(
      (replica) => replica && freshen(context, resolved, context.stored(replica, resolved.site), fetched),
    );
    return true;
  }

  #requestFor(resolved: Resolved, { status, ...head }: Head, network?: string): SharedRequest | undefined {
    if (!this.mayOpen(resolved, status)) return undefined;
    const { site, key, key16 } = resolved;
    const outgoing = repeatedRequest(this.#context, site, { key, key16, ...head }, { isAwaited: true });
    return outgoing && detached(outgoing, network);
  }

  #ended(resolved: Resolved, outcome: FillOutcome): void {
    if (outcome.kind === 'streaming') outcome.body.hurry();
    else if (outcome.kind === 'uncacheable') {
      discard(outcome.response);
      if (!isDistress(outcome.response.status)) this.#refused(resolved);
    } else if (outcome.kind === 'failed' && outcome.error.code === 'CONTENT_UNCACHEABLE')
      this.#refused(resolved);
  }

  #answered(resolved: Resolved, status: number): void {
    if (isRefusal(status) && !isDistress(status)) this.#refused(resolved);
  }

  /** A refusal is remembered only briefly, because a crowd may be waiting for the moment at which the file is released. */
  #refused({ key16, site }: Resolved): void {
    const now = this.#context.deps.clock.monotonic();
    this.#fills.records.edit(key16).refusedUntil = now + PASS_MS;
    this.#pausedUntil.set(site.id, now + PAUSE_MS);
  }
}
