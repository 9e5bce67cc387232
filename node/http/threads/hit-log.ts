import { codeOf } from '../../../protocol/errors.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import type { Resolved } from '../admission/request.ts';
import type { FinishedRequest, OnServed } from '../cache/observation.ts';
import type { EdgeCore } from '../edge.ts';
import type { Fields } from '../semantics/fields.ts';

/** Maximum number of rows that wait for the main thread, and the maximum length of their texts. */
const ROWS_MAX = 8_192;
const LENGTH_MAX = 8 * 1024 * 1024;
const ANY_HEAD = { method: 'GET', rawHeaders: [], httpVersionMajor: 1 };

/** Equal hits of one client network. The address and the times are those of the first. */
export interface HitRow {
  readonly host: string;
  readonly target: string;
  readonly secure: boolean;
  readonly hasAuthorization: boolean;
  readonly negotiation: Fields;
  /** Set only for a response that is not reusable. */
  readonly isIdentified: boolean;
  readonly variant: string | undefined;
  readonly address: string;
  readonly status: number;
  readonly bytes: number;
  readonly size: number;
  readonly isReusable: boolean;
  /** Demand ms. */
  readonly at: number;
  readonly durationMs: number;
  readonly head: FinishedRequest['head'] | undefined;
  count: number;
}

/** Collects the hits of a thread. Equal hits share a row, so the main thread has less work than the hits had. */
export class HitLog {
  readonly #keepsHeads: boolean;
  readonly #clock: Clock;
  /** The last row for each request target and client network. */
  readonly #last = new Map<Resolved, Map<string, HitRow>>();
  #rows: HitRow[] = [];
  #length = 0;

  /** @param keepsHeads whether each hit needs its own row with the request head, for the access log or traces */
  constructor(keepsHeads: boolean, clock: Clock) {
    this.#keepsHeads = keepsHeads;
    this.#clock = clock;
  }

  get isFull(): boolean {
    return this.#rows.length >= ROWS_MAX || this.#length >= LENGTH_MAX;
  }

  readonly add: OnServed = ({ address, prefixHash }, { request, resolved }, at, startedAt, served) => {
    const { host, target, secure, hasAuthorization } = request;
    const { status, bytes, size } = served;
    const { stored, isReusable = false } = served.source;
    const variant = stored?.replica.variant;
    const byNetwork = this.#last.get(resolved);
    const last = byNetwork?.get(prefixHash);
    const isEqual = last?.status === status && last.bytes === bytes && last.variant === variant;
    if (isEqual && last.hasAuthorization === hasAuthorization && last.isReusable === isReusable) {
      last.count += 1;
      return;
    }
    const head = this.#keepsHeads ? request.head : undefined;
    const durationMs = this.#clock.monotonic() - startedAt;
    const row = {
      host,
      target,
      secure,
      hasAuthorization,
      negotiation: request.negotiation,
      isIdentified: !isReusable && request.isIdentified,
      variant,
      address,
      status,
      bytes,
      size,
      isReusable,
      at,
      durationMs,
      head,
      count: 1,
    };
    this.#rows.push(row);
    // Even without `head`, a substring keeps the whole request in memory.
    this.#length += request.head.rawHeaders.reduce((sum, { length }) => sum + length, target.length);
    if (!head) this.#last.set(resolved, (byNetwork ?? new Map()).set(prefixHash, row));
  };

  /** Returns and clears the rows. */
  take(): HitRow[] {
    this.#last.clear();
    this.#length = 0;
    return this.#rows.splice(0);
  }
}

/** Counts the hits of a row in the main thread, as if it had served them. */
export function replayHits(row: HitRow, { context, resolver, clients, observe }: EdgeCore): void {
  const { index, clock, metrics } = context.deps;
  const {
    host,
    target,
    secure,
    hasAuthorization,
    head = ANY_HEAD,
    at,
    status,
    bytes,
    size,
    isReusable,
    count,
  } = row;
  let resolved: Resolved;
  try {
    resolved = resolver.resolve(host, target, secure);
  } catch (error) {
    // The site has left the charter since.
    metrics.count('errors_total', { code: codeOf(error) });
    return;
  }
  const replica = index.get(resolved.key16).find(({ variant }) => variant === row.variant);
  const used = replica && context.stored(replica, resolved.site);
  if (used) {
    used.usedAt = Math.max(used.usedAt, at);
    index.touch(used.replica);
  }
  const request = {
    method: 'GET',
    host,
    target,
    secure,
    hasAuthorization,
    head,
    negotiation: row.negotiation,
    isIdentified: row.isIdentified,
  };
  const served = { status, bytes, size, count, source: { kind: 'hit', stored: used, isReusable } } as const;
  observe(
    clients.ofAddress(row.address),
    { request, resolved },
    at,
    clock.monotonic() - row.durationMs,
    served,
  );
}
