import { PresageError } from '../../../protocol/errors.ts';
import { needsClient } from '../../../protocol/sites/origins.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { Resolved } from '../admission/request.ts';
import type { Cache, Found } from '../cache/cache.ts';
import type { EdgeContext } from '../cache/context.ts';
import { reuseOf, type Selected } from '../cache/lookup.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { Cancellation } from '../messages/cancellation.ts';
import { discard } from '../origins/bodies.ts';
import { underRules } from '../proxy/origin-request.ts';
import { backgroundRequest, commonFields, fieldsSelecting } from './requests.ts';

/** Maximum time that clients wait for the origin's verdict, real ms. */
const PATIENCE_MS = 3_000;
/** Time after a failure for which the origin is not asked about the same response again, real ms. */
const RETRY_MS = 30_000;
/** Statuses with which an origin turns a guest away. */
const GUARDED = new Set([302, 303, 307, 401, 403, 404]);

type Verdict = 'open' | 'guarded' | 'unknown';

/** Asks the origin once, with a HEAD of a guest, whether a response with a `Doubt` is open to all. */
export class DoubtedResponses {
  readonly #context: EdgeContext;
  readonly #cache: Cache;
  readonly #verdicts = new WeakMap<StoredResponse, Promise<Verdict>>();

  constructor(context: EdgeContext, cache: Cache) {
    this.#context = context;
    this.#cache = cache;
  }

  /** Returns the result of the lookup once the origin has been asked. Drops a response that the origin guards. */
  async resolve(exchange: Exchange, stale: Selected): Promise<Found> {
    const { request, resolved } = exchange;
    const { stored } = stale;
    const { index, demand } = this.#context.deps;
    const isFresh = () => {
      const validity = index.validity(stored.replica);
      return validity === 'valid' && reuseOf({ stored, validity }, request, demand.now()) === 'fresh';
    };
    // A revalidation ends the doubt, too.
    if (!isFresh()) return { why: 'stale', stale };
    let asked = this.#verdicts.get(stored);
    if (!asked) {
      asked = this.#settle(resolved, stored);
      this.#verdicts.set(stored, asked);
    }
    const verdict = await asked;
    // An open response has been stored again, without its doubt.
    const found = await this.#cache.lookUp(exchange);
    const isUsable = verdict === 'open' || (verdict === 'unknown' && stored.doubt === 'file');
    if (found.reply || !isUsable || !isFresh()) return found;
    return { why: found.why, reply: this.#cache.storedReply(stored, { kind: 'hit' }, demand.now()) };
  }

  /** Never rejects. */
  async #settle(resolved: Resolved, stored: StoredResponse): Promise<Verdict> {
    const { index, clock } = this.#context.deps;
    const { replica } = stored;
    const { key, key16, site, variant, recipe, headers, requestedAt, receivedAt } = replica;
    // A purge that arrives during the question must still apply afterwards.
    const ticket = index.begin(key, key16, site, recipe);
    // With `authorize`, the origin judges each client anyway.
    const verdict = needsClient(resolved.ruling.settings) ? 'open' : await this.#ask(resolved, stored);
    // If a write fails, the change still applies in memory.
    if (verdict === 'open')
      await index.refresh(ticket, replica, headers, requestedAt, receivedAt).catch(() => undefined);
    else if (verdict === 'guarded') await index.drop(key16, variant).catch(() => undefined);
    else clock.after(RETRY_MS, () => this.#verdicts.delete(stored));
    return verdict;
  }

  async #ask({ site }: Resolved, { replica, status }: StoredResponse): Promise<Verdict> {
    const { deps, via } = this.#context;
    const fields = fieldsSelecting(replica.variant) ?? commonFields(true);
    const { resolved, path, headers } = backgroundRequest(via, site, replica, fields);
    const signal = new Cancellation();
    const cancel = deps.clock.after(PATIENCE_MS, () => signal.abort(new PresageError('CANCELLED')));
    try {
      const response = await deps.origin.fetch({
        ...underRules(resolved, path, headers),
        method: 'HEAD',
        signal,
      });
      discard(response);
      if (response.status === status) return 'open';
      return GUARDED.has(response.status) ? 'guarded' : 'unknown';
    } catch {
      return 'unknown';
    } finally {
      cancel();
    }
  }
}
