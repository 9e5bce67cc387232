import type { Key16 } from '../../../protocol/core/ids.ts';
import { atMost, sleep } from '../../../protocol/core/ports/waiting.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { TokenBucket } from '../../../protocol/core/token-bucket.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Reply } from '../cache/reply.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { GrowthChecks } from '../fills/url-records.ts';
import { growingSizeOf, type UrlRecords } from '../fills/url-records.ts';
import { during } from '../messages/stopwatch.ts';
import { firstOf } from '../semantics/fields.ts';
import { parseRanges, reachesPast } from '../semantics/ranges.ts';
import { rangesOf, rangesToSend } from '../semantics/requested-ranges.ts';

/** Checks of one file at the origin. Any client can cause them. */
const CHECKS = { perSecond: 1, burst: 4 };
/** Share of a check that is counted while the file is growing. */
const GROWING_COST = 1 / 4;
/** How long a file counts as growing after its size has changed, real ms. */
const GROWING_MS = 60_000;
/** Turns that a request lets expire: the one that it found, and one for its crowd. Then only the rate limits it. */
const EXPIRED_TURNS_MAX = 2;

export interface GrowthDeps {
  /** Finds the reply to a request again, as if it had just arrived. */
  find(exchange: Exchange): Promise<Reply>;
  /** Sends the range of a request to the origin, and stores what that shows of the file. */
  check(exchange: Exchange, stored: StoredResponse | undefined): Promise<Reply>;
}

/**
 * Follows files that grow, such as logs and recordings. A range past the known end is evidence of that, whatever the
 * lifetime is, so the origin is asked: by one request at a time, and at a limited rate. A check may hang, so its turn lasts
 * one interval of the cache lock at most.
 */
export class Growth {
  readonly #context: EdgeContext;
  readonly #deps: GrowthDeps;
  readonly #records: UrlRecords;
  #turns = 0;

  constructor(context: EdgeContext, records: UrlRecords, deps: GrowthDeps) {
    this.#records = records;
    this.#context = context;
    this.#deps = deps;
  }

  /** Returns the last size of a file that has recently changed it. */
  growingSize(key16: Key16): number | undefined {
    return growingSizeOf(this.#records.get(key16), this.#context.deps.clock.monotonic());
  }

  /** Returns `found`, or a newer reply if the request has a range past its end. Throws `HTTP_*` or `ORIGIN_*`. */
  async follow(exchange: Exchange, found: Reply): Promise<Reply> {
    const isGrowing = this.growingSize(exchange.resolved.key16) !== undefined;
    return this.#unverifiedSize(exchange, found, isGrowing) === undefined
      ? found
      : this.#settle(exchange, found);
  }

  async #settle(exchange: Exchange, found: Reply): Promise<Reply> {
    const { clock } = this.#context.deps;
    const { request, resolved, permit } = exchange;
    const arrival = this.#turns;
    let isCounted = false;
    let expiredTurns = 0;
    for (let reply = found; ; reply = await this.#deps.find(exchange)) {
      const isGrowing = this.growingSize(resolved.key16) !== undefined;
      const size = this.#unverifiedSize(exchange, reply, isGrowing);
      if (size === undefined) return reply;
      const checks = this.#records.get(resolved.key16).growth ?? {
        bucket: new TokenBucket(CHECKS, clock.monotonic()),
      };
      const { bucket, running, last } = checks;
      this.#records.edit(resolved.key16).growth = checks;
      const isAnswered =
        last && (last.size === size || parseRanges(request.range ?? '', last.size)?.length === 0);
      if (isAnswered && last.turn > arrival) return reply;
      const cost = isGrowing ? GROWING_COST : 1;
      const delayMs = bucket.delayMs(clock.monotonic(), cost);
      if (running && expiredTurns < EXPIRED_TURNS_MAX)
        expiredTurns += (await during(permit.stopwatch, 'collapsed', running)) ? 0 : 1;
      // Without budget for a check, serve the stored reply.
      // A growing file waits, because its stored end is likely wrong.
      else if (delayMs > 0 && !isGrowing) return reply;
      else if (delayMs > 0) await sleep(clock, Math.ceil(delayMs));
      else {
        // Wait for the quota before taking the turn, or a network that is over its quota would delay others.
        const pause = isCounted ? undefined : permit.beforeFetch();
        isCounted = true;
        if (pause) await pause;
        else return this.#inTurn(checks, cost, () => this.#check(exchange, reply, size, checks));
      }
    }
  }

  /** Returns the size of the file in a reply, if the origin may have more of what the request asks for. */
  #unverifiedSize({ request }: Exchange, reply: Reply, isGrowing: boolean): number | undefined {
    const { file, fields, body, source } = reply;
    const size = file?.size ?? (reply.status === 200 && !body.isPassed ? body.size : undefined);
    if (size === undefined || !reachesPast(request.range ?? '', size, isGrowing)) return undefined;
    const isOwn = source.kind !== 'peer' && source.why !== undefined && !source.isCollapsed;
    if (isOwn || request.directives.has('only-if-cached')) return undefined;
    const now = this.#context.deps.clock.now();
    const isSent = rangesToSend(request, fields, size, now).length > 0;
    const ranges = rangesOf(request, fields, Math.max(1, size), now);
    if (!ranges || (!isSent && ranges.length > 0)) return undefined;
    // Skip the check for a file that has only just arrived. Many clients ask for a fixed number of bytes past its end.
    return isSent && source.isCollapsed && !isGrowing ? undefined : size;
  }

  #inTurn(checks: GrowthChecks, cost: number, check: () => Promise<Reply>): Promise<Reply> {
    const { deps, options } = this.#context;
    checks.bucket.spend(deps.clock.monotonic(), cost);
    const checking = check();
    const ended = Promise.allSettled([checking]).then(() => true);
    const running = atMost(deps.clock, options.collapseTimeoutMs, ended).finally(() => {
      if (checks.running === running) checks.running = undefined;
    });
    checks.running = running;
    return checking;
  }

  async #check(exchange: Exchange, { source }: Reply, known: number, checks: GrowthChecks): Promise<Reply> {
    const turn = ++this.#turns;
    const reply = await this.#deps.check(exchange, source.stored);
    const size = sizeIn(reply) ?? known;
    const isNewest = turn > (checks.last?.turn ?? 0);
    if (isNewest && (!exchange.permit.signal.aborted || size !== known)) checks.last = { turn, size };
    if (size === known) return reply;
    checks.growsUntil = this.#context.deps.clock.monotonic() + GROWING_MS;
    this.#context.threads?.withhold(exchange.resolved.key16, checks.growsUntil);
    // Keep the replica after a 416, which brings no successor. Otherwise each range past the end would be a miss.
    if (reply.status === 416) return reply;
    this.#context.partials.drop(exchange.resolved.key16);
    // If the write fails, the replica is still removed from memory.
    if (source.stored) await this.#drop(source.stored.replica).catch(() => undefined);
    return reply;
  }

  async #drop({ key16, variant, content }: Replica): Promise<void> {
    const { index } = this.#context.deps;
    const held = await index.load(key16);
    if (held.some((replica) => replica.content === content)) await index.drop(key16, variant);
  }
}

/** Returns the size of the whole file, if a reply states it. */
function sizeIn({ status, file, fields, body }: Reply): number | undefined {
  const stated = /\/(\d{1,15})$/.exec(firstOf(fields, 'content-range') ?? '')?.[1];
  return file?.size ?? (status === 200 ? body.size : stated === undefined ? undefined : Number(stated));
}
