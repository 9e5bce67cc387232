import {
  type CheckLedger,
  type Compared,
  type RuleRecord,
  WITNESSES,
} from '../../../protocol/admin/checks/ledger.ts';
import type { DifferenceCause } from '../../../protocol/admin/checks/messages.ts';
import { type CheckSample, Noise } from '../../../protocol/admin/checks/noise.ts';
import { Schedule } from '../../../protocol/admin/checks/schedule.ts';
import { traitsBetween, traitsOf } from '../../../protocol/admin/checks/traits.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Observed } from '../../../protocol/core/fingerprint.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { type Rate, TokenBucket } from '../../../protocol/core/token-bucket.ts';
import { namesFile } from '../../../protocol/sites/file-types.ts';
import { originsOf } from '../../../protocol/sites/origins.ts';
import type { Admitted, Exchange } from '../admission/exchange.ts';
import type { EdgeRequest, Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { bodyInMemory, type Reply } from '../cache/reply.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { oweCookies } from '../delivery/owed-cookies.ts';
import type { SharedRequest } from '../fills/fill.ts';
import { fillFor } from '../fills/fill-request.ts';
import type { Fills } from '../fills/fills.ts';
import { repeatedRequest, unchangedRequest } from '../fills/requests.ts';
import { carriesSession } from '../fills/sessions.ts';
import { forwarded } from '../proxy/origin-request.ts';
import { unpackHeaders } from '../semantics/client-headers.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { namedHashOf } from '../semantics/named-content.ts';
import { outlives } from '../semantics/removals.ts';
import { ADDRESS_FIELD } from '../semantics/request-fields.ts';
import { unkeyedNames, withRuledVary } from '../semantics/variants.ts';
import { fetchSample, type Recorded } from './origin-samples.ts';
import { ANY_REQUEST, type Chooser, kindOf, kindsOf, ruleBehind } from './picker.ts';
import { BODY_BYTES_MAX, isRefusal, Recording, sampleOf, traitsOfRequest } from './samples.ts';

// Spot checks. A cache that shares the wrong response cannot notice it, because hits never reach the origin. So a few
// requests that would be hits are proxied as they came, and the response is compared with the stored one.
//
// A client with the cookie `plan` gets another /pricing than the stored one. The cookie is a *trait*: something in
// which its request differs from that of the fill. A *control* request then goes without the traits. If it gets the
// client's page too, the stored one is out of date, and is replaced. If it gets the stored page, the cookie is suspect.
//
// - A difference is counted before its cause is sought, so a failed control cannot hide it.
// - An alarm needs evidence from several client networks. For a trait, further controls must also rule out chance.
// - A check reports, but never stops the sharing. An A/B test or a group of clients could otherwise disable the cache.
// - If the origin fails or is slow, the client gets the hit. One with a session waits (`fills/sessions.ts`).

/** Real time and size from which the client of a check gets the stored response after all. */
const LIMIT = { ms: 2_000, bytes: BODY_BYTES_MAX };
/** Checks of a PoP, and of one client network, however many hits there are. */
const POP_RATE: Rate = { perSecond: 1, burst: 100 };
const NETWORK_RATE: Rate = { perSecond: 1 / 60, burst: 10 };
const ACTIVE_MAX = 4;
const REMEMBERED_MAX = 4_096;
/** Hits of a response that go unchecked if their requests equal that of the fill. */
const FIRST_HITS = 3;
/** Controls before an alarm. A difference that chance causes in a tenth of the responses survives them in 1 of 150 cases. */
const CONTROLS = 48;
/** The headers of a fill that a control repeats although Vary does not name them. */
const NEGOTIATED = ['accept', 'accept-language'];
/** The parts of a variant key that a request without a client selects anyway, such as that for no cookies. */
const ABSENT = /^(?!accept|origin$|user-agent$)[\w-]+\n-\n/gm;

/** A hit that goes to the origin. */
interface Check {
  readonly resolved: Resolved;
  readonly stored: StoredResponse;
  readonly network: string;
  readonly traits: readonly string[];
  readonly removed: readonly string[];
  /** Repeats the request of the fill. Absent if only a client can select the variant. */
  readonly refill: SharedRequest | undefined;
  /** The same, with the address and the other headers of the client, so that only its traits are missing. */
  readonly control: SharedRequest | undefined;
  readonly schedule: Schedule;
  readonly record: RuleRecord;
}

/** The cause of a difference, with the parts and traits that it concerns. */
interface Explanation extends Partial<Pick<Compared, 'parts' | 'traits'>> {
  readonly cause: DifferenceCause;
  /** Set if further controls must rule out chance. */
  readonly noise?: Noise;
}

/** Chooses the hits to check, and finds the cause of each difference. */
export class SpotChecks implements Chooser {
  readonly #context: EdgeContext;
  readonly #fills: Fills;
  readonly #ledger: CheckLedger;
  readonly #schedules = new Map<SiteId, Schedule>();
  readonly #budget = new TokenBucket(POP_RATE, 0);
  readonly #networks = new BoundedMap<string, TokenBucket>(REMEMBERED_MAX);
  readonly #plainHits = new WeakMap<StoredResponse, number>();
  readonly #chosen = new WeakMap<EdgeRequest, Check>();
  #active = 0;

  constructor(context: EdgeContext, fills: Fills, ledger: CheckLedger) {
    this.#context = context;
    this.#fills = fills;
    this.#ledger = ledger;
  }

  /** Counts the hits of all threads, which pay for the checks. */
  countHits({ site: { id: site }, key }: Resolved, hits: number): void {
    this.#schedules.getOrInsertComputed(site, () => new Schedule()).earn(hits, !namesFile(key));
  }

  forget(site: SiteId): void {
    this.#schedules.delete(site);
  }

  isReady({ site }: Resolved): boolean {
    return (this.#schedules.get(site.id)?.saved ?? 0) >= 1;
  }

  chooses(admitted: Admitted, stored: StoredResponse, now: number): boolean {
    const { request, resolved, client } = admitted;
    const { site, key } = resolved;
    const { names, replica } = stored;
    const schedule = this.#schedules.get(site.id);
    if (!schedule || this.#active >= ACTIVE_MAX) return false;
    const { key16, clientHeaders = '' } = replica;
    const ofFill = unpackHeaders(clientHeaders);
    const header = (name: string) => (names.includes(name) ? undefined : firstOf(ofFill, name));
    const traits = traitsBetween(
      traitsOfRequest(request, names),
      traitsOf({ cookies: [], parameters: [], header }),
    );
    if (traits.length === 0 && this.#isEarly(stored)) return false;
    const kinds = kindsOf(resolved, stored, traits);
    const network = client.prefixHash;
    const isMinor = namesFile(key) && !/json|[/]xml/.test(stored.contentType ?? '');
    const page = namesFile(key) ? undefined : { traits };
    if (!schedule.isDue(kinds, network, isMinor, page) || !this.#mayAsk(admitted, now)) return false;
    schedule.checked(kinds, isMinor, page);
    const variant = replica.variant.replace(ABSENT, '');
    const refill = repeatedRequest(this.#context, site, { key, key16, variant, clientHeaders });
    const control = refill && this.#fromClient(refill, admitted, stored);
    const record = this.#ledger.recordOf({
      site: site.id,
      rule: ruleBehind(resolved, stored),
      isTrial: false,
    });
    const removed = request.removedParameters;
    this.#chosen.set(request, {
      resolved,
      stored,
      network,
      traits,
      removed,
      refill,
      control,
      schedule,
      record,
    });
    return true;
  }

  hasChosen(request: EdgeRequest): boolean {
    return this.#chosen.has(request);
  }

  /** Returns the origin's response to a chosen request, or the `hit` if the origin fails or is slow. Never rejects. */
  async replyTo(exchange: Exchange, hit: Reply): Promise<Reply> {
    const check = this.#chosen.get(exchange.request);
    if (!check || check.stored !== hit.source.stored) return hit;
    this.#active += 1;
    check.record.counts.requests += 1;
    const sent = unchangedRequest(this.#context, exchange);
    const onHead = (fields: Fields) => oweCookies(exchange.request, fields);
    const actual = await fetchSample(this.#context, sent, {
      ...LIMIT,
      isAwaited: true,
      onHead: carriesSession(sent, check.stored.names) ? onHead : undefined,
    });
    // Ignore a failure to replace the stored response. The difference is counted by then.
    void Promise.resolve(actual && this.#compare(check, actual))
      .catch(() => undefined)
      .then(() => {
        this.#active -= 1;
      });
    // Serve a kept file although the origin has removed it, because an open page may still need that script.
    if (!actual?.body.bytes || outlives(check.resolved, actual)) return hit;
    // Serve the hit after an inconclusive error. The origin may fail on what a rule removes, such as long cookies.
    if (isInconclusive(check, actual) && !isRefusal(actual.status)) return hit;
    exchange.request.restore();
    return {
      status: actual.status,
      fields: withRuledVary(actual, exchange.resolved.effectiveRules.settings.key),
      body: { ...bodyInMemory(actual.body.bytes), size: undefined, isPassed: true },
      source: { kind: 'pass', why: 'bypass', originStatus: actual.status, detail: 'spot-check' },
      // Mark a response that may be personal. A downstream cache assumes that the rules removed the cookies.
      isPrivate:
        exchange.request.isIdentified && !(hit.body.whole && actual.body.bytes.equals(hit.body.whole)),
    };
  }

  #fromClient(refill: SharedRequest, admitted: Admitted, stored: StoredResponse): SharedRequest {
    const own = refill.headers.filter(([name]) => name !== ADDRESS_FIELD && name !== 'referer');
    const left = [
      ...own.map(([name]) => name),
      ...NEGOTIATED,
      'cookie',
      ...unkeyedNames(admitted.request.lines, stored),
    ];
    const kept = forwarded(this.#context, admitted, true).filter(([name]) => !left.includes(name));
    return { ...refill, headers: [...own, ...kept] };
  }

  #isEarly(stored: StoredResponse): boolean {
    const hits = this.#plainHits.get(stored) ?? 0;
    if (hits < FIRST_HITS) this.#plainHits.set(stored, hits + 1);
    return hits < FIRST_HITS;
  }

  #mayAsk({ resolved: { site, effectiveRules, key, key16 }, client }: Admitted, now: number): boolean {
    const { origin } = this.#context.deps;
    // Check nothing at a registry, which counts each request for a manifest against its limit.
    const isRationed =
      effectiveRules.settings.originAuth?.kind === 'registry' || this.#fills.pauses.has(key16);
    const isPaused = this.#context.background.of({ site, effectiveRules }).pausedMs > 0;
    if (isRationed || isPaused || namedHashOf(key)) return false;
    if (origin.conditionOf(originsOf(site, effectiveRules.settings)) !== 'well') return false;
    if (this.#budget.available(now) < 1) return false;
    const own = this.#networks.get(client.prefixHash) ?? new TokenBucket(NETWORK_RATE, now);
    this.#networks.set(client.prefixHash, own);
    return (client.isExempt || own.take(now)) && this.#budget.take(now);
  }

  /** Counts and lists a difference before it seeks the cause, so that a failed control cannot hide it. */
  async #compare(check: Check, response: Recorded): Promise<void> {
    const { resolved, stored, network, traits, refill, record } = check;
    // Compare without the body if it was evicted, because the head can still differ.
    const body = await Recording.of(this.#context.read(stored.replica)).catch(() => undefined);
    const held = await this.#sample(
      check,
      { status: stored.status, headers: stored.headers, length: stored.replica.size },
      body,
    );
    const actual = await this.#sample(check, response, response.body);
    const parts = new Noise(held).beyond(actual, echoesOf(check));
    if (parts.length === 0 && !response.body.bytes) parts.push('body');
    const compared = { target: resolved.verbatim, network, traits, parts };
    const counted = parts.length > 0 ? 'unknown' : undefined;
    record.add(compared, counted);
    const found =
      counted && !outlives(resolved, response) ? await this.#causeOf(check, held, actual) : undefined;
    this.#context.deps.metrics.count('spot_checks_total', { result: found?.cause ?? counted ?? 'equal' });
    if (!found) return;
    const { cause, noise, ...narrowed } = found;
    const explained = { ...compared, ...narrowed };
    record.explain(explained, cause);
    if (cause === 'time' && refill) await this.#replace(stored, refill);
    else if (cause !== 'random') await this.#pursue(check, explained, cause, noise);
  }

  async #causeOf(check: Check, held: CheckSample, actual: CheckSample): Promise<Explanation | undefined> {
    const control = await this.#control(check);
    if (!control) return undefined;
    const { status } = actual.fingerprint;
    // The origin refuses this address, with or without its cookies, while the cache serves it.
    if (isRefusal(status) && status === control.fingerprint.status && held.fingerprint.status < 400)
      return { cause: 'request', traits: [] };
    if (isInconclusive(check, control.fingerprint)) return undefined;
    if (new Noise(control).beyond(actual, echoesOf(check)).length === 0) return { cause: 'time' };
    // Raise no alarm for an error status, because any client can make an origin refuse its cookies.
    if (status >= 400) return undefined;
    const noise = new Noise(control, held);
    const parts = noise.beyond(actual, echoesOf(check));
    if (parts.length > 0 && check.traits.length > 0) return { cause: 'request', parts, noise };
    return { cause: noise.hasToken && check.stored.rule !== undefined ? 'token' : 'random' };
  }

  /** Seeks further witnesses of a difference. Once there are enough, rules out chance and makes it a problem. */
  async #pursue(
    check: Check,
    compared: Compared,
    cause: DifferenceCause,
    noise: Noise | undefined,
  ): Promise<void> {
    const { resolved, stored, schedule, record } = check;
    const now = this.#context.deps.clock.monotonic();
    const { traits, networks, isProblem } = record.evidenceFor(compared, cause, now);
    schedule.settle(kindsOf(resolved, stored, check.traits));
    if (networks.size < WITNESSES) {
      const suspects = noise ? traits : [ANY_REQUEST];
      return schedule.suspect(
        suspects.map((trait) => kindOf(resolved, stored, trait)),
        networks,
      );
    }
    for (let sent = 0; noise && !isProblem && sent < CONTROLS; sent += 1) {
      const control = await this.#control(check);
      if (!control || isInconclusive(check, control.fingerprint)) return;
      if (noise.beyond(control).length > 0) return record.refute(compared, cause);
    }
    record.confirm(compared, cause, now);
  }

  async #control(check: Check): Promise<CheckSample | undefined> {
    const { control, resolved, schedule } = check;
    if (!control || this.#context.deps.site(resolved.name) !== resolved.site) return undefined;
    schedule.spend();
    const response = await fetchSample(this.#context, control, LIMIT);
    return response && this.#sample(check, response, response.body);
  }

  /** Fetches a response again, without conditions: its validator may have missed the change. */
  async #replace({ replica }: StoredResponse, outgoing: SharedRequest): Promise<void> {
    const { index } = this.#context.deps;
    this.#schedules.get(replica.site)?.spend();
    const next = await this.#fills.complete(fillFor('renewal', outgoing, { staleIfError: true }));
    if (next?.variant !== replica.variant) await index.drop(replica.key16, replica.variant);
  }

  #sample({ resolved, removed }: Check, head: Observed, body: Recording | undefined): Promise<CheckSample> {
    return sampleOf(
      head,
      this.#context.cachePolicyOf(resolved, head, this.#context.deps.clock.now()),
      body,
      removed,
    );
  }
}

/** A page may repeat the parameters of a campaign in its links. Those that a key omits may be there for a reason. */
const echoesOf = ({ resolved, removed }: Check): readonly string[] =>
  resolved.effectiveRules.settings.key?.query ? [] : removed;

/** Whether a firewall may have blocked a request, which then proves nothing about the page. */
const isInconclusive = ({ stored }: Check, { status }: Pick<Observed, 'status'>): boolean =>
  status >= 400 && ![404, 410, stored.status].includes(status);
