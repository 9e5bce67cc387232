import { atMost } from '../../../protocol/core/ports/waiting.ts';
import { SKIP_MS } from '../../../protocol/replication/breakers.ts';
import { originsOf } from '../../../protocol/sites/origins.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Selected } from '../cache/lookup.ts';
import type { Reply } from '../cache/reply.ts';
import type { PersonalRequest, SharedRequest } from '../fills/fill.ts';
import { fillFor } from '../fills/fill-request.ts';
import { clientRequest, detached, repeatedRequest, withoutCookies } from '../fills/requests.ts';
import { carriesSession } from '../fills/sessions.ts';
import { stripsCookies } from '../fills/stripped-responses.ts';
import { type Crossings, isExpected } from './crossings.ts';
import { missOf } from './miss.ts';
import type { PassParts } from './pass-sender.ts';
import type { Passes } from './passes.ts';
import { collapseGroupOf } from './plan-crossing.ts';
import { unattended } from './unattended.ts';

type Parts = PassParts & { readonly crossings: Crossings; readonly passes: Passes };

/** Renews expired responses while clients get them: under `stale-while-revalidate`, and while the origin hangs. */
export class Renewals {
  readonly #context: EdgeContext;
  readonly #parts: Parts;
  /** The first of each list of hanging origins that is being tested. */
  readonly #tested = new Set<string>();

  constructor(context: EdgeContext, parts: Parts) {
    this.#context = context;
    this.#parts = parts;
  }

  /** Starts to revalidate a stale response in the background. Returns false if the client must wait for that instead. */
  async start(exchange: Exchange, stale: Selected): Promise<boolean> {
    const sent = await this.#backgroundFormOf(exchange, stale);
    if (sent) void this.#revalidate(exchange, stale, sent);
    return sent !== undefined;
  }

  /** Returns `undefined` if a request has a session, or could bring no fresh response, and so would get the stale one for ever. */
  async #backgroundFormOf(
    exchange: Exchange,
    { stored }: Selected,
  ): Promise<SharedRequest | PersonalRequest | undefined> {
    const { request, resolved } = exchange;
    const isFutile =
      request.lane === 'personal' &&
      this.#parts.fills.records.get(resolved.key16).notReusable?.has(collapseGroupOf(request));
    if (isFutile || request.directives.has('no-store')) return undefined;
    const sent = await this.#parts.crossings.requestOf(exchange, stored);
    // Renew only the response that the marker expects, or a member would keep the page for guests alive, and get it.
    return carriesSession(sent, stored.names) || !isExpected(sent.stripped, stored) ? undefined : sent;
  }

  #revalidate(exchange: Exchange, stale: Selected, sent: SharedRequest | PersonalRequest): Promise<void> {
    const { stored } = stale;
    return unattended(exchange, async (own) => {
      const miss = missOf(this.#context, own, { why: 'stale', stale, isDelayed: true, isBackground: true });
      if (sent.lane === 'personal') return this.#parts.passes.attempt(miss, sent);
      const details = {
        stored,
        clearance: stored.clearance,
        staleIfError: this.#context.stalePolicy.allows(stored, sent.lines),
      };
      const renewed = await this.#parts.fills.complete(fillFor('revalidation', detached(sent), details));
      if (!renewed && sent.stripped) this.#parts.markers.discarded(sent.resolved, sent.stripped, 'different');
      return undefined;
    });
  }

  /** Serves a stale response at once if a fetch would probably be late. One request at a time tests the origin. */
  async whileOriginHangs(exchange: Exchange, stale: Selected): Promise<Reply | undefined> {
    const context = this.#context;
    const { deps, stalePolicy, options } = context;
    const { request, resolved } = exchange;
    const { stored } = stale;
    const origins = originsOf(resolved.site, resolved.effectiveRules.settings);
    const hangs =
      this.#parts.fills.records.get(resolved.key16).overdue || deps.origin.conditionOf(origins) === 'hanging';
    if (!hangs || !stalePolicy.allows(stored, request.lines)) return undefined;
    const ruled = clientRequest(context, exchange);
    const isPersonal = carriesSession(stripsCookies(resolved) ? withoutCookies(ruled) : ruled, stored.names);
    if (isPersonal && !stalePolicy.isChosen(stored)) return undefined;
    const [id = ''] = origins;
    if (!this.#tested.has(id)) {
      const ended = Promise.withResolvers<unknown>();
      this.#tested.add(id);
      void atMost(deps.clock, SKIP_MS, ended.promise).then(() => this.#tested.delete(id));
      const sent = await this.#backgroundFormOf(exchange, stale);
      const own = options.makesBackgroundRequests && repeatedRequest(context, resolved.site, stored.replica);
      if (sent) ended.resolve(this.#revalidate(exchange, stale, sent));
      else if (own)
        this.#parts.fills
          .complete(fillFor('renewal', own, { stored, staleIfError: true }))
          .then(ended.resolve, ended.resolve);
      else return undefined;
    }
    return this.#parts.outcomes.staleIfErrorReply(stored, 'ORIGIN_TIMEOUT');
  }
}
