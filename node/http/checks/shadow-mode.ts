import type { CheckLedger } from '../../../protocol/admin/checks/ledger.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { isDistress } from '../../../protocol/core/origin-statuses.ts';
import { TokenBucket } from '../../../protocol/core/token-bucket.ts';
import type { Action } from '../../../protocol/sites/actions.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { Resolver } from '../admission/resolver.ts';
import type { EdgeContext } from '../cache/context.ts';
import { type Reply, withEnded } from '../cache/reply.ts';
import { changesOf } from '../proxy/changes.ts';
import { codingOf, type Fields } from '../semantics/fields.ts';
import { hasEvents } from '../semantics/media-types.ts';
import { asWhole } from '../semantics/variants.ts';
import { SHADOW_RATE } from './picker.ts';
import { BODY_BYTES_MAX, Recording } from './samples.ts';
import { enter, type ReceivedResponse, ShadowComparisons } from './shadow-comparisons.ts';
import { ShadowFills } from './shadow-fills.ts';
import { asShadowed, candidateResolver, comparedOf, count, type Shadowed } from './shadow-requests.ts';
import { Shadows } from './shadows.ts';

// Shadow mode (`trial = true`) shows what a rule would do to real traffic, before it can harm a client. The rule runs
// on the real cache under separate keys, because a model of the cache would miss the effects of peers, variants and
// purges.
//
// A rule in shadow mode gives /news a lifetime. The first response fills a shadow entry, which holds its fingerprint
// (`shadow-fills.ts`, `shadows.ts`). The next client would have had a hit, so its response is compared with that entry
// (`shadow-comparisons.ts`). If the first page was English and this one is German, the rule gets a difference.
//
// - Each client gets what it would get without the rule. Comparisons run after the delivery, so no client waits for
//   one.
// - The origin gets an additional request only after a response that the rule would have stored.
// - The work has a budget. Responses beyond it are skipped, and never count as equal.

/** Maximum numbers of responses that wait for their comparison, and of compressed bodies that wait in memory. */
const WAITING_MAX = 1_024;
const CODED_MAX = 32;

/** Compares the responses of clients with what the rules in shadow mode would have served. */
export class ShadowMode {
  readonly #context: EdgeContext;
  readonly #ledger: CheckLedger;
  readonly #resolver: Resolver;
  readonly #shadows: Shadows;
  readonly #fills: ShadowFills;
  readonly #comparisons: ShadowComparisons;
  readonly #budget = new TokenBucket(SHADOW_RATE, 0);
  /** The last task of each resource. They run in turn, so that a crowd causes one fill. */
  readonly #tasks = new Map<Key16, Promise<void>>();
  #waiting = 0;
  #coded = 0;
  #isClosed = false;

  constructor(context: EdgeContext, ledger: CheckLedger) {
    this.#context = context;
    this.#ledger = ledger;
    this.#resolver = candidateResolver(context.deps);
    this.#shadows = new Shadows(context);
    this.#fills = new ShadowFills(context, this.#shadows);
    this.#comparisons = new ShadowComparisons(this.#shadows);
  }

  /** Returns a reply with the same bytes, which is compared once it has been sent. `startedAt` is monotonic ms. */
  watched(live: Exchange, reply: Reply, startedAt: number): Reply {
    const { site, name } = live.resolved;
    const shadowed = this.#context.deps.site(name) === site && asShadowed(live, this.#resolver, this.#ledger);
    if (!shadowed) return reply;
    const { status, fields, source } = reply;
    const { request, action, records } = shadowed;
    for (const { key, key16 } of changesOf(this.#resolver, shadowed, { status, headers: fields }))
      this.#inTurn(key16, () => this.#shadows.drop({ key, site }));
    if (records.length === 0) return reply;
    count(shadowed, { requests: 1 });
    if (action) acted(shadowed, action, reply);
    const usesCache = !action && (live.bypass ?? 'rule') === 'rule' && request.method === 'GET';
    const isInconclusive = source.kind === 'none' || isDistress(status) || status === 412 || status === 416;
    // Under `authorize`, the origin would still refuse this client.
    if (!usesCache || isInconclusive || hasEvents(fields) || (request.needsForwardAuth && status >= 400))
      return reply;
    const recording = this.#recordingFor(live, fields);
    if (recording) return this.#recorded(shadowed, reply, recording, startedAt);
    count(shadowed, { skipped: 1 });
    return reply;
  }

  /** Resolves when the responses that were sent so far have been compared. */
  async settled(): Promise<void> {
    await Promise.all(this.#tasks.values());
  }

  /** Ends the work in progress, so that the store can close. */
  close(): Promise<void> {
    this.#isClosed = true;
    this.#fills.close();
    return this.settled();
  }

  /** Returns `undefined` if the budget has no room for a response. */
  #recordingFor({ permit: { signal } }: Exchange, fields: Fields): Recording | undefined {
    const now = this.#context.deps.clock.monotonic();
    const hasRoom = this.#waiting < WAITING_MAX && this.#fills.bytes.available(now) > 0;
    if (signal.aborted || !hasRoom || !this.#budget.take(now)) return undefined;
    if (codingOf(fields) === 'identity') return new Recording(0);
    if (this.#coded >= CODED_MAX) return undefined;
    this.#coded += 1;
    signal.addEventListener('abort', () => {
      this.#coded -= 1;
    });
    return new Recording(BODY_BYTES_MAX);
  }

  #recorded(shadowed: Shadowed, reply: Reply, body: Recording, startedAt: number): Reply {
    const { status, fields, source, age, personal = [] } = reply;
    const { resolved } = shadowed;
    const at = this.#context.deps.demand.now();
    const ticket = this.#shadows.ticket(resolved);
    const aged: Fields = age ? [...fields.filter(([name]) => name !== 'age'), ['age', String(age)]] : fields;
    const response = { status, headers: [...aged, ...personal], length: reply.body.size, body };
    return withEnded({ ...reply, body: body.tap(reply.body) }, (sent) => {
      const isWhole =
        asWhole(response).status === status &&
        (body.hash !== undefined || (sent.isComplete && sent.status === status));
      const delivery = {
        source,
        at,
        isWhole,
        bytes: sent.bytes,
        waitMs: (sent.headAt ?? startedAt) - startedAt,
      };
      const evaluated = this.#fills.evaluate(shadowed, response, ticket);
      this.#inTurn(resolved.key16, async () => this.#serve(shadowed, { ...(await evaluated), ...delivery }));
    });
  }

  async #serve(shadowed: Shadowed, received: ReceivedResponse): Promise<void> {
    if (!this.#resolver.isCurrent(shadowed.resolved)) return;
    if (!(await this.#comparisons.withShadow(shadowed, received))) await this.#fills.fill(shadowed, received);
  }

  #inTurn(key16: Key16, run: () => Promise<void>): void {
    this.#waiting += 1;
    const task: Promise<void> = Promise.resolve(this.#tasks.get(key16))
      .then(() => (this.#isClosed ? undefined : run()))
      .catch(this.#context.failed)
      .then(() => {
        this.#waiting -= 1;
        if (this.#tasks.get(key16) === task) this.#tasks.delete(key16);
      });
    this.#tasks.set(key16, task);
  }
}

/** Records a request that the rules in shadow mode would bypass, or answer with a fixed response. */
function acted(shadowed: Shadowed, action: Action, { status, source }: Reply): void {
  if (action.kind === 'bypass') {
    if (source.kind === 'hit' || source.kind === 'stale') count(shadowed, { lostHits: 1 });
    // List no bypass for credentials or by a preset: it proves nothing about a lifetime or the preset's other rules.
    const { preset } = shadowed.live.resolved.site.trial ?? {};
    if (action.isForCredentials || preset?.rules.includes(action.rule.written)) return;
  }
  const cause = action.kind === 'respond' && action.status !== status ? 'rule' : undefined;
  enter(shadowed, comparedOf(shadowed, ['status']), cause);
}
