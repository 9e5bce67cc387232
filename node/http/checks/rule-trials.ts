import { BoundedMap } from '../../../protocol/bounded-map.ts';
import type { Site } from '../../../protocol/charter/charter.ts';
import { History } from '../../../protocol/checks/history.ts';
import type { CheckLedger, Compared, RuleRecord } from '../../../protocol/checks/ledger.ts';
import type { Cause, Counts } from '../../../protocol/checks/messages.ts';
import { contentOf, type Print, partsBetween } from '../../../protocol/checks/prints.ts';
import { codeOf } from '../../../protocol/errors.ts';
import type { Key16, SiteId } from '../../../protocol/ids.ts';
import { isDistress } from '../../../protocol/origin-statuses.ts';
import { bytesOf } from '../../../protocol/ports/extents.ts';
import type { FetchTicket } from '../../../protocol/replica.ts';
import { type Action, actionOf } from '../../../protocol/sites/actions.ts';
import type { CompiledRule } from '../../../protocol/sites/ruling.ts';
import { candidateOf, trialOfRule } from '../../../protocol/sites/tried-rules.ts';
import { TokenBucket } from '../../../protocol/token-bucket.ts';
import { ruledRequest } from '../admission/admission.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { ResolvedRequest } from '../admission/request.ts';
import { Resolver } from '../admission/resolver.ts';
import type { EdgeContext } from '../cache/context.ts';
import { reuseOf } from '../cache/lookup.ts';
import { type BodySource, type Reply, readThrough } from '../cache/reply.ts';
import { type Aged, ruleOf } from '../cache/stored-response.ts';
import { Twins } from '../cache/twins.ts';
import { changesOf } from '../proxy/changes.ts';
import { firstOf } from '../semantics/fields.ts';
import { hasEvents } from '../semantics/media-types.ts';
import { surrogateKeysOf } from '../semantics/surrogate-keys.ts';
import { type Terms, termsOf, whyNotStored } from '../semantics/terms.ts';
import { type ResponseHead, suits, variantFor, withRuledVary } from '../semantics/variants.ts';
import { variantOf } from '../semantics/vary.ts';
import { TRIED_RATE } from './picker.ts';
import { asWhole, BODY_BYTES_MAX, isGuest, sampleOf, traitsOfRequest } from './samples.ts';

/** Maximum numbers of resources in the imagined store, and of the variants of one. */
const RESOURCES_MAX = 4_096;
const VARIANTS_MAX = 4;
/** Maximum size of all bodies that are being recorded, bytes. */
const RECORDED_BYTES_MAX = 16 * BODY_BYTES_MAX;
/** The headers on which it depends whom a stored response suits. */
const SELECTING = new Set(['vary', 'access-control-allow-origin']);

/** A response that the rules in trial would have stored. */
interface Imagined extends Aged, ResponseHead {
  readonly site: SiteId;
  readonly names: readonly string[];
  readonly variant: string;
  readonly ticket: FetchTicket;
  readonly tags: readonly string[];
  readonly history: History;
  /** Whether a guest has got it. Otherwise the URL may still turn out to be guarded. */
  isForGuests: boolean;
}

/** A request as the rules in trial would treat it. */
interface Tried extends ResolvedRequest {
  readonly action: Action | undefined;
  /** Those of the trials that affect it. */
  readonly records: readonly RuleRecord[];
  readonly live: Exchange;
}

/** What its client has really got. */
interface Got {
  readonly head: ResponseHead;
  readonly terms: Terms;
  readonly print: Print;
  readonly isHit: boolean;
  readonly waitMs: number;
  readonly bytes: number;
}

/**
 * Runs the rules in trial on an imagined store, and compares what that would have served with what clients really get.
 * It changes no request and no response, and sends nothing to the origin.
 */
export class RuleTrials {
  readonly #context: EdgeContext;
  readonly #ledger: CheckLedger;
  readonly #resolver: Resolver;
  readonly #store = new BoundedMap<Key16, readonly Imagined[]>(RESOURCES_MAX);
  readonly #twins = new Twins();
  readonly #budget = new TokenBucket(TRIED_RATE, 0);
  #recordedBytes = 0;

  constructor(context: EdgeContext, ledger: CheckLedger) {
    const { deps } = context;
    this.#context = context;
    this.#ledger = ledger;
    const site = (host: string): Site | undefined => {
      const live = deps.site(host);
      return live && candidateOf(live);
    };
    this.#resolver = new Resolver({ site, hostOf: (host) => deps.hostOf?.(host) });
  }

  /** Returns a reply with the same bytes, which is compared once it has been sent. `startedAt` is monotonic ms. */
  watched(live: Exchange, reply: Reply, startedAt: number): Reply {
    const { clock, metrics } = this.#context.deps;
    const tried = this.#asTried(live);
    if (!tried) return reply;
    const { status, fields, source } = reply;
    const { request, resolved } = tried;
    for (const { key16 } of changesOf(this.#resolver, tried, { status, headers: fields }))
      this.#store.delete(key16);
    if (tried.records.length === 0 || !this.#budget.take(clock.monotonic())) return reply;
    count(tried, { requests: 1 });
    const isHit = source.kind === 'hit' || source.kind === 'stale';
    if (tried.action) this.#acted(tried, tried.action, status, isHit);
    const usesCache = !tried.action && (live.bypass ?? 'rule') === 'rule' && request.method === 'GET';
    const saysNothing = source.kind === 'none' || isDistress(status) || status === 412 || status === 416;
    if (!usesCache || saysNothing || hasEvents(fields)) return reply;
    const head = {
      status,
      headers: withRuledVary({ status, headers: fields }, resolved.ruling.settings.key),
    };
    const recording = this.#recorded(live, reply.body);
    return {
      ...reply,
      body: recording.body,
      ended: (sent) => {
        reply.ended?.(sent);
        const terms = this.#termsOf(tried, head);
        const waitMs = (sent.headAt ?? startedAt) - startedAt;
        void sampleOf(head, terms, recording.result(), request.removedParameters)
          .then(({ print }) => this.#served(tried, { head, terms, print, isHit, waitMs, bytes: sent.bytes }))
          .catch((error: unknown) => metrics.count('errors_total', { code: codeOf(error) }));
      },
    };
  }

  forget(site: SiteId): void {
    for (const [key16, [first]] of this.#store) if (first?.site === site) this.#store.delete(key16);
  }

  #asTried(live: Exchange): Tried | undefined {
    const { site, name, key } = live.resolved;
    if (this.#context.deps.site(name) !== site || live.bypass === 'not-allowed') return undefined;
    const request = live.request.asReceived();
    if (site.private && !live.request.hasAuthorization) request.consumeAuthorization();
    try {
      request.resolved = this.#resolver.resolve(request.host, request.target, request.secure);
    } catch {
      // Under these rules, the key would be too long.
      return undefined;
    }
    const { resolved } = request;
    const { ruling } = resolved;
    const action = actionOf(ruling, ruledRequest({ request, resolved, client: live.client }));
    request.shape(ruling.settings, !action);
    const trialsOf = (rules: readonly CompiledRule[]) =>
      rules.flatMap(({ written }) => trialOfRule(site, written) ?? []);
    const names = trialsOf(
      action ? [action.rule] : [...ruling.sources.map(({ rule }) => rule), ...ruling.limiters],
    );
    if (!action && resolved.key !== key && site.trial?.preset) names.push(site.trial.preset.name);
    // Exceptions are judged together with the rule from which they except.
    if (!action && (names.length > 0 || live.action)) names.push(...trialsOf(ruling.bypassers));
    const records = [...new Set(names)].map((rule) =>
      this.#ledger.recordOf({ site: site.id, rule, isTrial: true }),
    );
    return { request, resolved, action, records, live };
  }

  #acted(tried: Tried, action: Action, status: number, isHit: boolean): void {
    const { site } = tried.live.resolved;
    if (action.kind === 'bypass' && isHit) count(tried, { lostHits: 1 });
    // A request that is passed on proves nothing about the other rules of a preset, or about a lifetime.
    if (
      action.kind === 'bypass' &&
      (action.isForCredentials || site.trial?.preset?.rules.includes(action.rule.written))
    )
      return;
    const cause = action.kind === 'respond' && action.status !== status ? 'rule' : undefined;
    for (const record of tried.records)
      record.add({ ...senderOf(tried), traits: [], parts: ['status'] }, cause);
  }

  #termsOf({ resolved }: Tried, head: ResponseHead): Terms {
    const { site, ruling, key } = resolved;
    const { options, deps } = this.#context;
    this.#twins.learn(resolved, head);
    return termsOf(
      asWhole(head),
      ruleOf(site, ruling, key, options.heuristic, this.#twins.has(key)),
      deps.clock.now(),
    );
  }

  #served(tried: Tried, got: Got): void {
    const { request, resolved } = tried;
    if (!this.#resolver.isCurrent(resolved)) return;
    const { index, demand } = this.#context.deps;
    const variants = this.#store.get(resolved.key16) ?? [];
    const held = variants.find((one) => isSelected(one, tried));
    if (held) {
      const isGuarded = !held.isForGuests && isGuest(request, held.names) && !got.print.isShareable;
      const isGone = isGuarded || this.#twins.has(resolved.key) || index.purgedSince(held.ticket, held.tags);
      if (!isGone && reuseOf({ stored: held, validity: 'valid' }, request, demand.now()) === 'fresh') {
        this.#store.set(resolved.key16, variants);
        this.#compare(tried, got, held);
        return;
      }
      // This response may still explain earlier ones.
      held.history.add(got.print, traitsOfRequest(request, held.names), () => undefined);
    }
    const made = this.#imagined(tried, got);
    if (!made && got.isHit) count(tried, { lostHits: 1 });
    const next = [...(made ? [made] : []), ...variants.filter((one) => one !== held)];
    if (next.length > 0) this.#store.set(resolved.key16, next.slice(0, VARIANTS_MAX));
    else this.#store.delete(resolved.key16);
  }

  #compare(tried: Tried, { print, head, isHit, waitMs, bytes }: Got, held: Imagined): void {
    const { request, records, live } = tried;
    const { history, names } = held;
    if (!isHit) count(tried, { savedHits: 1, savedMs: waitMs, savedBytes: bytes });
    const parts = partsBetween(history.first, print);
    if (parts.length === 0 && !contentOf(history.first, print)) {
      count(tried, { uncompared: 1 });
      return;
    }
    held.isForGuests ||= isGuest(request, names);
    const traits = traitsOfRequest(request, names);
    const compared = { ...senderOf(tried), traits: history.suspects(traits), parts };
    let cause = history.add(print, traits, explainer(records, compared));
    if (!cause && !isHit && firstOf(head.headers, 'set-cookie') !== undefined) {
      cause = 'rule';
      parts.push('set-cookie');
    }
    // A stored response that equals itself proves nothing.
    if (!cause && isHit && live.resolved.key === tried.resolved.key && !request.isReduced) return;
    for (const record of records) record.add(compared, cause);
  }

  #imagined({ request, resolved }: Tried, { head, terms, print }: Got): Imagined | undefined {
    const { index, demand } = this.#context.deps;
    const { key, key16, site, ruling } = resolved;
    const { lifetimeMs, limits } = terms;
    if (lifetimeMs === 0 || head.status === 304 || (whyNotStored(request, terms) ?? 'cookie') !== 'cookie')
      return undefined;
    // Bodies are compared after decoding, so all codings count as one variant.
    const names = terms.names.filter((name) => name !== 'accept-encoding');
    const selecting = { status: print.status, headers: head.headers.filter(([name]) => SELECTING.has(name)) };
    return {
      ...selecting,
      site: site.id,
      names,
      variant: variantFor(request.lines, selecting, names),
      ticket: index.begin(key, key16, site.id, ruling.recipe),
      tags: surrogateKeysOf(head.headers),
      bornAt: demand.now(),
      lifetimeMs,
      limits,
      history: new History(print, structuredClone(traitsOfRequest(request, names))),
      isForGuests: isGuest(request, names),
    };
  }

  /** Returns a body that keeps its bytes while its client reads them. There is a result only if all of them fitted. */
  #recorded({ permit }: Exchange, body: BodySource): { body: BodySource; result(): Uint8Array | undefined } {
    if (body.whole || (body.size ?? 0) > BODY_BYTES_MAX || permit.signal.aborted)
      return { body, result: () => body.whole };
    let whole: Buffer | undefined;
    const reserve = (bytes: number) => {
      this.#recordedBytes += bytes;
      return this.#recordedBytes <= RECORDED_BYTES_MAX;
    };
    async function* read(start?: number, end?: number): AsyncGenerator<Uint8Array> {
      const pieces: Uint8Array[] = [];
      let fits = !start && (end === undefined || end === body.size);
      let length = 0;
      try {
        for await (const piece of bytesOf(body.read(start, end))) {
          if (fits) length += piece.length;
          fits &&= reserve(piece.length) && length <= BODY_BYTES_MAX;
          if (fits) pieces.push(Buffer.from(piece));
          yield piece;
        }
        if (fits) whole = Buffer.concat(pieces);
      } finally {
        reserve(-length);
      }
    }
    return { body: readThrough(body, read), result: () => whole };
  }
}

const isSelected = (held: Imagined, { request: { lines } }: Tried): boolean =>
  held.variant === variantFor(lines, held, held.names) ||
  (held.variant === variantOf(held.names, lines) && suits(lines, held, held.names));

const senderOf = ({ resolved, live }: Tried) => ({
  target: resolved.verbatim.slice(0, 512),
  network: live.client.prefixHash,
});

/** It outlives the request, so it must not be made where it could keep that in memory. */
const explainer =
  (records: readonly RuleRecord[], compared: Compared) =>
  (cause: Cause): void => {
    for (const record of records) record.explain(compared, cause);
  };

function count({ records }: Tried, amounts: Partial<Counts>): void {
  for (const { counts } of records)
    for (const [name, amount] of Object.entries(amounts)) counts[name as keyof Counts] += amount;
}
