import { BoundedMap } from '../../../protocol/bounded-map.ts';
import {
  type CheckLedger,
  type Compared,
  type RuleRecord,
  WITNESSES,
} from '../../../protocol/checks/ledger.ts';
import type { Cause } from '../../../protocol/checks/messages.ts';
import { Noise, type Sample } from '../../../protocol/checks/noise.ts';
import { Schedule } from '../../../protocol/checks/schedule.ts';
import { traitsBetween, traitsOf } from '../../../protocol/checks/traits.ts';
import { PresageError } from '../../../protocol/errors.ts';
import type { Key16, SiteId } from '../../../protocol/ids.ts';
import { isDistress } from '../../../protocol/origin-statuses.ts';
import { originsOf } from '../../../protocol/sites/origins.ts';
import { type Rate, TokenBucket } from '../../../protocol/token-bucket.ts';
import type { Admitted, Exchange } from '../admission/exchange.ts';
import type { EdgeRequest, Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { bodyInMemory, type Reply } from '../cache/reply.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { Asked } from '../fills/fill.ts';
import { fillFor } from '../fills/fill-request.ts';
import type { Fills } from '../fills/fills.ts';
import { backgroundRequest, guestFields, isGuestVariant, unchangedRequest } from '../fills/requests.ts';
import { Cancellation } from '../messages/cancellation.ts';
import { underRules } from '../proxy/origin-request.ts';
import { namesFile } from '../semantics/media-types.ts';
import { namedHashOf } from '../semantics/named-content.ts';
import { outlives } from '../semantics/removals.ts';
import { type ResponseHead, withRuledVary } from '../semantics/variants.ts';
import { ANY_REQUEST, type Chooser, kindOf, kindsOf, ruleBehind } from './picker.ts';
import { collect, sampleOf, traitsOfRequest } from './samples.ts';

/** Time after which the client of a check gets the stored response after all, real ms. */
const PATIENCE_MS = 2_000;
/** Checks of a PoP, and of one client network, however many hits there are. */
const POP_RATE: Rate = { perSecond: 1, burst: 100 };
const NETWORK_RATE: Rate = { perSecond: 1 / 60, burst: 10 };
const ACTIVE_MAX = 4;
const REMEMBERED_MAX = 4_096;
/** Hits of a response that go unchecked if their requests equal that of the fill. */
const FIRST_HITS = 3;
/** Controls before an alarm. A difference that chance causes in a share p of the responses survives 6/p in 1 of 400 cases. */
const CONTROLS = { perShare: 6, max: 48 };
/** The headers of a fill that a control repeats although Vary does not name them. */
const NEGOTIATED = ['accept', 'accept-language'];

/** A hit that goes to the origin. */
interface Check {
  readonly resolved: Resolved;
  readonly stored: StoredResponse;
  readonly network: string;
  readonly traits: readonly string[];
  readonly removed: readonly string[];
  /** Repeats the request of the fill. Absent if only a client can select the variant. */
  readonly control: Asked | undefined;
  readonly schedule: Schedule;
  readonly record: RuleRecord;
}

interface Whole extends ResponseHead {
  readonly body: Buffer;
}

/**
 * Passes a few requests that would be hits to the origin as they came, and compares the responses. It reports what it
 * finds and replaces what is out of date, but never stops the sharing: an A/B test or a crowd could make it do that.
 */
export class SpotChecks implements Chooser {
  readonly #context: EdgeContext;
  readonly #fills: Fills;
  readonly #ledger: CheckLedger;
  readonly #schedules = new Map<SiteId, Schedule>();
  readonly #budget = new TokenBucket(POP_RATE, 0);
  readonly #networks = new BoundedMap<string, TokenBucket>(REMEMBERED_MAX);
  /** The values of `NEGOTIATED` with which clients have filled the cache. */
  readonly #fillers = new BoundedMap<Key16, string>(REMEMBERED_MAX);
  readonly #plainHits = new WeakMap<StoredResponse, number>();
  readonly #chosen = new WeakMap<EdgeRequest, Check>();
  #active = 0;

  constructor(context: EdgeContext, fills: Fills, ledger: CheckLedger) {
    this.#context = context;
    this.#fills = fills;
    this.#ledger = ledger;
  }

  /** Counts the hits of all threads, which pay for the checks. */
  countHits(site: SiteId, hits: number): void {
    (this.#schedules.get(site) ?? this.#schedules.set(site, new Schedule()).get(site))?.earn(hits);
  }

  /** Notes the request whose response is being stored. */
  filled({ request, resolved }: Admitted): void {
    this.#fillers.set(
      resolved.key16,
      NEGOTIATED.map((name) => request.lines(name)[0]?.slice(0, 256)).join('\n'),
    );
  }

  forget(site: SiteId): void {
    this.#schedules.delete(site);
  }

  isReady({ site }: Resolved): boolean {
    return (this.#schedules.get(site.id)?.saved ?? 0) >= 1;
  }

  chooses(admitted: Admitted, stored: StoredResponse, now: number): boolean {
    const { request, resolved, client } = admitted;
    const { site, key, key16 } = resolved;
    const { names } = stored;
    const schedule = this.#schedules.get(site.id);
    if (!schedule || this.#active >= ACTIVE_MAX) return false;
    const values = this.#fillers.get(key16)?.split('\n') ?? [];
    const header = (name: string) => (names.includes(name) ? undefined : values[NEGOTIATED.indexOf(name)]);
    const traits = traitsBetween(
      traitsOfRequest(request, names),
      traitsOf({ cookies: [], parameters: [], header }),
    );
    if (traits.length === 0 && this.#isEarly(stored)) return false;
    const kinds = kindsOf(resolved, stored, traits);
    const network = client.prefixHash;
    const isMinor = namesFile(key) && !/json|[/]xml/.test(stored.contentType ?? '');
    if (!schedule.isDue(kinds, network, isMinor) || !this.#mayAsk(admitted, now)) return false;
    schedule.checked(kinds, isMinor);
    const ofFill = (name: string) =>
      NEGOTIATED.includes(name) && !names.includes(name)
        ? [header(name) ?? ''].filter(Boolean)
        : request.lines(name);
    const control = isGuestVariant(names, request.lines)
      ? backgroundRequest(this.#context.via, site, resolved, guestFields(ofFill))
      : undefined;
    const record = this.#ledger.recordOf({
      site: site.id,
      rule: ruleBehind(resolved, stored),
      isTrial: false,
    });
    const removed = request.removedParameters;
    this.#chosen.set(request, { resolved, stored, network, traits, removed, control, schedule, record });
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
    const fetched = await this.#fetch(unchangedRequest(this.#context, exchange));
    // An open page needs the script that a deploy has removed.
    const actual = fetched && outlives(check.resolved, check.stored, fetched) ? undefined : fetched;
    // The stored body may be gone, or the origin may fail. The check then shows nothing.
    void Promise.resolve(actual && this.#judge(check, actual))
      .catch(() => undefined)
      .then(() => {
        this.#active -= 1;
      });
    if (!actual) return hit;
    exchange.request.restore();
    return {
      status: actual.status,
      fields: withRuledVary(actual, exchange.resolved.ruling.settings.key),
      body: { ...bodyInMemory(actual.body), size: undefined, isPassed: true },
      source: { kind: 'pass', why: 'bypass', originStatus: actual.status, detail: 'spot-check' },
    };
  }

  #isEarly(stored: StoredResponse): boolean {
    const hits = this.#plainHits.get(stored) ?? 0;
    if (hits < FIRST_HITS) this.#plainHits.set(stored, hits + 1);
    return hits < FIRST_HITS;
  }

  #mayAsk({ resolved: { site, ruling, key, key16 }, client }: Admitted, now: number): boolean {
    const { origin } = this.#context.deps;
    // A registry counts each request for a manifest against its limit.
    const isRationed = ruling.settings.originAuth?.kind === 'registry' || this.#fills.pauses.has(key16);
    if (isRationed || namedHashOf(key)) return false;
    if ((origin.conditionOf?.(originsOf(site, ruling.settings)) ?? 'well') !== 'well') return false;
    if (this.#budget.available(now) < 1) return false;
    const own = this.#networks.get(client.prefixHash) ?? new TokenBucket(NETWORK_RATE, now);
    this.#networks.set(client.prefixHash, own);
    return (client.isExempt || own.take(now)) && this.#budget.take(now);
  }

  async #judge(check: Check, response: Whole): Promise<void> {
    const { resolved, stored, network, traits, removed, record } = check;
    const body = await collect(this.#context.read(stored.replica));
    const held = await this.#sample(check, stored, body);
    const actual = await this.#sample(check, response, response.body);
    // A page may repeat the parameters of a campaign in its links. Those that a key omits may be there for a reason.
    const echoes = resolved.ruling.settings.key?.query ? [] : removed;
    const compared = {
      target: resolved.verbatim,
      network,
      traits,
      parts: new Noise(held).beyond(actual, echoes),
    };
    const conclude = (cause: Cause | undefined) => {
      record.add(compared, cause);
      this.#context.deps.metrics.count('spot_checks_total', { result: cause ?? 'equal' });
    };
    if (compared.parts.length === 0) return conclude(undefined);
    if (!check.control) return conclude('unknown');
    const control = await this.#control(check);
    if (!control) return;
    if (new Noise(control).beyond(actual, echoes).length === 0) {
      conclude('time');
      return this.#replace(stored, check.control);
    }
    // Any client can make an origin refuse it.
    if (response.status >= 400) return;
    const noise = new Noise(control, held);
    const own = noise.beyond(actual, echoes);
    const isOwn = own.length > 0 && traits.length > 0;
    const cause = isOwn ? 'request' : noise.hasToken && stored.rule !== undefined ? 'token' : 'random';
    if (isOwn) compared.parts = own;
    conclude(cause);
    if (cause !== 'random') await this.#pursue(check, compared, cause, noise);
  }

  /** Seeks further witnesses of a difference. Once there are enough, rules out chance and makes it a problem. */
  async #pursue(check: Check, compared: Compared, cause: Cause, noise: Noise): Promise<void> {
    const { resolved, stored, schedule, record } = check;
    const now = this.#context.deps.clock.monotonic();
    const { traits, networks, share, isProblem } = record.evidenceFor(compared, cause, now);
    schedule.settle(kindsOf(resolved, stored, check.traits));
    if (networks.size < WITNESSES) {
      const suspects = cause === 'token' ? [ANY_REQUEST] : traits;
      return schedule.suspect(
        suspects.map((trait) => kindOf(resolved, stored, trait)),
        networks,
      );
    }
    const controls = isProblem || cause === 'token' ? 0 : Math.min(CONTROLS.max, CONTROLS.perShare / share);
    for (let sent = 0; sent < controls; sent += 1) {
      const control = await this.#control(check);
      if (!control) return;
      if (noise.beyond(control).length > 0) return record.refute(compared, cause);
    }
    record.confirm(compared, cause, now);
  }

  async #control(check: Check): Promise<Sample | undefined> {
    const { control, resolved, stored, schedule } = check;
    if (!control || this.#context.deps.site(resolved.name) !== resolved.site) return undefined;
    schedule.spend();
    const response = await this.#fetch(control);
    // A firewall may turn away Presage itself, which says nothing about the page.
    if (!response || (response.status >= 400 && ![404, 410, stored.status].includes(response.status)))
      return undefined;
    return this.#sample(check, response, response.body);
  }

  /** Fetches a response again, without conditions: its validator may have missed the change. */
  async #replace({ replica }: StoredResponse, asked: Asked): Promise<void> {
    const { index } = this.#context.deps;
    this.#schedules.get(replica.site)?.spend();
    const next = await this.#fills.complete(fillFor('renewal', asked, { staleIfError: true }));
    if (next?.variant !== replica.variant) await index.drop(replica.key16, replica.variant);
  }

  #sample({ resolved, removed }: Check, head: ResponseHead, body: Buffer | undefined): Promise<Sample> {
    return sampleOf(
      head,
      this.#context.termsOf(resolved, head, this.#context.deps.clock.now()),
      body,
      removed,
    );
  }

  /** Returns `undefined` unless the whole response arrives in time, and is no sign of distress. */
  async #fetch({ resolved, path, headers, requester }: Asked): Promise<Whole | undefined> {
    const { origin, clock } = this.#context.deps;
    const signal = new Cancellation();
    const cancel = clock.after(PATIENCE_MS, () => signal.abort(new PresageError('CANCELLED')));
    try {
      const how = { method: 'GET', network: requester.network, isDispensable: true, signal };
      const response = await origin.fetch({ ...underRules(resolved, path, headers), ...how });
      signal.addEventListener('abort', () => response.body.destroy());
      const body = await collect(response.body);
      const isUsable = body && !signal.aborted && !isDistress(response.status);
      return isUsable ? { status: response.status, headers: response.headers, body } : undefined;
    } catch {
      // The origin client counts failures.
      return undefined;
    } finally {
      cancel();
    }
  }
}
