import { isDeepStrictEqual } from 'node:util';
import { ANY, derivedRequests, requestFor } from '../../../protocol/admin/rehearsal/derived-requests.ts';
import { type Play, shapeOf, urlOf } from '../../../protocol/admin/rehearsal/known-urls.ts';
import {
  type CacheEffect,
  type Finding,
  type Harm,
  LISTED_MAX,
  listedDoubts,
  type Rehearsal,
  TEXT_MAX,
} from '../../../protocol/admin/rehearsal/report.ts';
import { harmByRules, isRead, type Scene } from '../../../protocol/admin/rehearsal/rule-harms.ts';
import { SiteChange } from '../../../protocol/admin/rehearsal/site-change.ts';
import type { Charter, Site } from '../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { key16Of } from '../../../protocol/core/ids.ts';
import { forEachOf, sleep } from '../../../protocol/core/ports/waiting.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { Trust } from '../../../protocol/replication/provenance/trust.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { StoredResponse } from '../../http/cache/stored-response.ts';
import type { Edge } from '../../http/edge.ts';
import type { OriginClient } from '../../http/origins/origin.ts';
import type { Store } from '../../storage/storage.ts';
import { isUnplayable, redirected, treatmentOf } from './dry-run.ts';
import { dnsHarms, popHarms } from './entrance-harms.ts';
import { type Entrances, namedHostsOf } from './entrances.ts';
import { OriginAnswers, originRequestOf, PER_SITE, wayOf } from './origin-answers.ts';
import { OriginHarms, type Verdict } from './origin-harms.ts';
import { harmBySharing, isShared } from './sharing.ts';
import { isInUse, playOf, type StoreSample, sampleStore } from './stored-responses.ts';

// The rehearsal of `presage apply`. A valid charter can break a site in more ways than a list of risks can name, and a
// canary sees only the statuses at one PoP, at the cost of its clients. So every PoP plays requests under the old and
// the new charter, from DNS to the origin, and reports each one that would fare worse.
//
// An operator sets `key.query = []`. The PoP has served /list?page=7, for which the origin would now get /list. It
// fetches both, finds other bodies, and fetches them again to rule out noise. The command names the URL, and refuses.
//
// - The requests are those of recent clients, of stored responses, of the rules' own conditions, and `/`.
// - The origin is asked only if its request would change, or a stored response would be set aside.
// - It is asked only for shareable URLs, for `/`, and along redirects. No client's cookie is sent, and nothing is stored.
// - What cannot be shown is reported as a doubt, which `apply` leaves to the canary.

/** Maximum numbers for one site: findings, URLs that are compared, and hosts whose `/` is among them. */
const FINDINGS_MAX = 4;
const COMPARED_MAX = 32;
const HOMES_MAX = 3;
/** With many origins, one comparison is in flight for each such number of them. */
const ORIGINS_PER_REQUEST = 16;
/** Number of comparisons that run at once, and the time within which they begin, real ms. */
const CONCURRENCY = 4;
const COMPARE_MS = 2_500;
/** Time for playing the rules, real ms. */
const PLAY_MS = 8_000;
/** Playing and pausing alternate at this interval, real ms. A request needs several turns of the event loop. */
const TURN_MS = 2;

export interface RehearsalDeps extends Pick<World, 'clock' | 'demand'> {
  readonly edge: Pick<Edge, 'core' | 'sample' | 'knownUrls'>;
  readonly store: Pick<Store, 'replicas' | 'trust'>;
  readonly entrances: Entrances;
  isDrained(): boolean;
  /** Opens a way to the origins whose failures do not count against them. */
  openOrigin(): OriginClient;
}

/** A question to the origin. */
interface Comparison {
  readonly scene: Scene;
  readonly how: 'compare' | 'compareWays' | 'refetch';
}

/** Plays a change at this PoP. The caller has checked that `after` may use the secrets that it names. */
export async function rehearse(
  deps: RehearsalDeps,
  before: Charter,
  after: Charter,
  fetches: boolean,
): Promise<Rehearsal> {
  const origin =
    fetches && deps.edge.core.context.options.makesBackgroundRequests ? deps.openOrigin() : undefined;
  try {
    return await new Run(deps, before, after).report(origin);
  } finally {
    await origin?.close();
  }
}

class Run {
  readonly #deps: RehearsalDeps;
  readonly #before: Sites;
  readonly #after: Sites;
  /** Judge stored responses under the two charters. */
  readonly #trusts: readonly [Trust, Trust];
  readonly #findings = new Map<string, Finding[]>();
  readonly #doubts = new Set<string>();
  readonly #cache: CacheEffect[] = [];
  #played = 0;
  #pauseAt = 0;

  constructor(deps: RehearsalDeps, before: Charter, after: Charter) {
    this.#deps = deps;
    this.#before = new Sites(before);
    this.#after = new Sites(after);
    const { periods } = deps.store.trust;
    const later = periods.copy();
    later.follow(after.sites, after.version, { real: deps.clock.now(), demand: deps.demand.now() });
    this.#trusts = [
      new Trust((id) => this.#before.ofId(id), periods),
      new Trust((id) => this.#after.ofId(id), later),
    ];
  }

  async report(origin: OriginClient | undefined): Promise<Rehearsal> {
    const { clock, edge, entrances, store } = this.#deps;
    const deadline = clock.monotonic() + PLAY_MS;
    for (const finding of dnsHarms(entrances, this.#before, this.#after)) this.#add(finding);
    const recent = Map.groupBy(edge.sample.requests(), ({ host }) => this.#before.ofHost(host));
    const stored = await sampleStore(store.replicas, clock);
    const comparisons: Comparison[][] = [];
    for (const old of this.#before.all) {
      const next = this.#after.ofId(old.id);
      // A new site may take hosts from one for all hosts.
      if (!next || (isDeepStrictEqual(old, next) && !old.hosts.includes('*'))) continue;
      if (clock.monotonic() > deadline) this.#doubts.add('too many sites have changed to rehearse them all');
      else comparisons.push(await this.#playSite(new SiteChange(old, next), recent.get(old) ?? [], stored));
    }
    const answers = new OriginAnswers(origin, edge.core.context.background, clock, comparisons.length);
    await this.#ask(comparisons, answers);
    const findings = inTurns([...this.#findings.values()]);
    const unlisted =
      findings.length > LISTED_MAX ? [`${findings.length - LISTED_MAX} more risks are not listed`] : [];
    return {
      played: this.#played,
      fetched: answers.sent,
      findings: findings.slice(0, LISTED_MAX),
      doubts: listedDoubts([...unlisted, ...this.#doubts]).map((one) => one.slice(0, TEXT_MAX)),
      cache: this.#cache,
    };
  }

  /** Finds the harms that need no origin. Returns the questions that do, the most telling first. */
  async #playSite(change: SiteChange, recent: readonly Play[], sample: StoreSample): Promise<Comparison[]> {
    const { clock, edge, entrances } = this.#deps;
    const { old, next } = change;
    for (const finding of popHarms(entrances, change, this.#after, this.#deps.isDrained()))
      this.#add(finding);
    const { plays, lost } = await this.#weighStore(change, sample);
    const seen = [...edge.knownUrls.of(old.id), ...plays, ...recent];
    const homes = this.#homesOf(old, seen);
    const comparisons = new Map<string, Comparison>();
    for (const play of [...seen, ...homes, ...(homes[0] ? derivedRequests(change, homes[0]) : [])]) {
      await this.#step();
      let scene = this.#sceneOf(change, play);
      // A kept request may have lost what got it past a guard. The derived ones test the guards.
      if (scene?.old.action?.kind === 'respond' && (play.status > 0 || homes.includes(play)))
        scene = this.#sceneOf(change, { ...play, isWelcome: true });
      if (!scene) continue;
      this.#played += 1;
      const harm = harmByRules(scene) ?? harmBySharing(scene, clock.now());
      if (harm) this.#found(scene, harm);
      const how = harm ? undefined : this.#questionOf(scene);
      const name = `${how} ${urlOf(play)}`;
      if (how && !comparisons.has(name)) comparisons.set(name, { scene, how });
    }
    if (!entrances.allowsSelf(next)) return [];
    const refetched = lost
      .slice(0, 2)
      .flatMap((play) => this.#sceneOf(change, { ...play, isWelcome: true }) ?? []);
    const byShape = Map.groupBy(
      comparisons.values(),
      ({ scene }) => `${scene.next.rules.names} ${shapeOf(scene.play)}`,
    );
    return [
      ...refetched.map((scene): Comparison => ({ scene, how: 'refetch' })),
      ...inTurns([...byShape.values()]).slice(0, COMPARED_MAX),
    ];
  }

  /** Returns requests for `/`, by which a site without clients can be judged. */
  #homesOf(site: Site, seen: readonly Play[]): Play[] {
    const named = namedHostsOf(site).slice(0, HOMES_MAX);
    const usual = seen.find(({ status }) => status > 0 && status < 400);
    const isSecure = (host: string) =>
      site.httpsRedirect || (usual?.secure ?? this.#deps.entrances.certificateOf(site, host) === 'valid');
    return (named.length > 0 ? named : [usual?.host ?? 'localhost']).map((host) =>
      requestFor(host, '/', isSecure(host)),
    );
  }

  /** Counts what becomes of a site's responses. Returns their requests, and those that would need the origin again. */
  async #weighStore({ old, next }: SiteChange, { bySite, weight }: StoreSample) {
    const { edge, entrances, store } = this.#deps;
    const parsing = { heuristic: edge.core.context.options.heuristic, demand: edge.core.context.deps.demand };
    const counts = { stored: 0, setAside: 0, deleted: 0, restored: 0 };
    const [plays, lost]: [Play[], Play[]] = [[], []];
    for (const replica of bySite.get(old.id) ?? []) {
      await this.#step();
      if (store.replicas.catalogue.validity.isPurged(replica)) continue;
      const [was, is] = [
        new StoredResponse(replica, old, parsing),
        new StoredResponse(replica, next, parsing),
      ];
      const willBeUsed = isInUse(is, next, this.#trusts[1]);
      if (!isInUse(was, old, this.#trusts[0])) {
        if (willBeUsed) counts.restored += weight;
        continue;
      }
      counts.stored += weight;
      if (!entrances.allowsSelf(next)) counts.deleted += weight;
      else if (!willBeUsed) counts.setAside += weight;
      if (was.isReusable && !is.isReusable)
        this.#doubts.add(`responses of ${old.id} lose their lifetime, so its origin gets more requests`);
      const play = playOf(was);
      if (play) plays.push(play);
      if (play && !willBeUsed && play.status < 400) lost.push(play);
    }
    for (const name of ['stored', 'setAside', 'deleted', 'restored'] as const)
      counts[name] = Math.round(counts[name]);
    if (counts.stored + counts.restored > 0)
      this.#cache.push({ site: old.id, ...counts, isEstimate: weight > 1 });
    // A rollback during an outage brings back more than it sets aside.
    return { plays, lost: counts.setAside > counts.restored ? lost : [] };
  }

  #sceneOf(change: SiteChange, play: Play): Scene | undefined {
    const [old, next] = [treatmentOf(this.#before, play), treatmentOf(this.#after, play)];
    if (play.derived === undefined && isUnplayable(play, old))
      this.#doubts.add(`some requests to ${change.old.id} cannot be replayed`);
    if (old.site !== change.old) return undefined;
    return { play, change, old, next, isStorable: isShared(play, next, this.#deps.clock.now()) };
  }

  /** Returns what to ask the origin about a request, if anything. */
  #questionOf(scene: Scene): Comparison['how'] | undefined {
    const { play, change, old, next } = scene;
    const mayFetch = isRead(play) && (play.isShareable || (play.target === '/' && play.derived === ''));
    if (old.location !== next.location) {
      if (next.status !== undefined && next.location === undefined) return undefined;
      if (mayFetch || this.#isPublicRedirect(scene)) return 'compare';
      if (play.derived === undefined && !play.isCacheable && (old.action ?? next.action))
        this.#doubts.add(
          `a redirect of ${change.old.id} changes for URLs that are not known to be shareable`,
        );
      return undefined;
    }
    const [was, is] = [old, next].map((one) =>
      originRequestOf(one, play, this.#deps.edge.core.context.options),
    );
    if (!was || !is) return undefined;
    const isSameWay = wayOf(was) === wayOf(is);
    if (mayFetch) return isSameWay && was.path === is.path ? undefined : 'compare';
    // Such a request keeps its query.
    if (play.isCacheable || play.status >= 400 || (isSameWay && old.rules.rewritten === next.rules.rewritten))
      return undefined;
    if (play.derived === undefined)
      this.#doubts.add(
        `unshareable requests to ${change.old.id} change for the origin, and must not be repeated`,
      );
    return isSameWay ? undefined : 'compareWays';
  }

  /** Whether a redirected URL is no client's secret: a rule spells it out, or it leads to a stored response. */
  #isPublicRedirect({ play, change, old }: Scene): boolean {
    if (!isRead(play)) return false;
    if (play.derived !== undefined) return !play.target.includes(ANY);
    const following = redirected(this.#before, play, old.location);
    const { key } = (following && this.#sceneOf(change, following)?.old) ?? {};
    return key !== undefined && this.#deps.store.replicas.catalogue.has(key16Of(key, change.old.secret));
  }

  async #ask(bySite: readonly Comparison[][], answers: OriginAnswers): Promise<void> {
    const { clock, edge } = this.#deps;
    const { options, deps } = edge.core.context;
    const harms = new OriginHarms(this.#before, this.#after, answers, options);
    const deadline = clock.monotonic() + COMPARE_MS + bySite.length * PER_SITE.ms;
    /** Whether any answer has told something about the requests that a rule sends on their way. */
    const shown = new Map<string, boolean>();
    const origins = new Set(bySite.flat().map(({ scene }) => scene.next.origins?.[0])).size;
    const concurrency = Math.max(CONCURRENCY, Math.ceil(origins / ORIGINS_PER_REQUEST));
    await forEachOf(inTurns(bySite), concurrency, async ({ scene, how }) => {
      const { play, change, next } = scene;
      let verdict: Verdict = 'unknown';
      if (clock.monotonic() < deadline) verdict = await harms[how](scene).catch(unlessMalformed);
      if (
        how === 'refetch' &&
        verdict === 'unknown' &&
        next.origins &&
        deps.origin.conditionOf(next.origins) !== 'well'
      )
        verdict = { before: `${play.status} from the cache`, after: 'an error from the failing origin' };
      if (typeof verdict !== 'string') this.#found(scene, verdict);
      const subject = `${change.old.id} get from ${next.origins?.[0] ?? 'a new redirect'}`;
      if (how !== 'refetch') shown.set(subject, shown.get(subject) || verdict !== 'unknown');
    });
    for (const [subject, isShown] of shown)
      if (!isShown) this.#doubts.add(`there is no evidence of what clients of ${subject}`);
  }

  #found({ play, change: { old } }: Scene, harm: Harm): void {
    // Reports end up in the logs of CI, and may pass through other PoPs.
    const isPublic = play.isShareable && !old.private;
    const target = isPublic
      ? play.target
      : play.target.replace(/(?<==)[^&]*|(?=[^/?]*\d)[^/?]{8,}|[^/?]{20,}/g, '*');
    const method = isRead(play) ? '' : `${play.method} `;
    this.#add({ site: old.id, url: method + urlOf({ ...play, target }) + (play.derived ?? ''), ...harm });
  }

  #add({ site, url, before, after }: Finding): void {
    const known = this.#findings.get(site) ?? [];
    const finding = {
      site,
      url: url.slice(0, TEXT_MAX),
      before: before.slice(0, TEXT_MAX),
      after: after.slice(0, TEXT_MAX),
    };
    if (known.length < FINDINGS_MAX && !known.some((one) => one.after === finding.after))
      this.#findings.set(site, [...known, finding]);
  }

  async #step(): Promise<void> {
    const { clock } = this.#deps;
    if (clock.monotonic() < this.#pauseAt) return;
    await sleep(clock, TURN_MS);
    this.#pauseAt = clock.monotonic() + TURN_MS;
  }
}

/** An origin may redirect to a URL that no charter serves. */
function unlessMalformed(error: unknown): Verdict {
  if (error instanceof PresageError) return 'unknown';
  throw error;
}

/** Returns the first item of each list, then the second of each, and so on. */
const inTurns = <T>(lists: readonly (readonly T[])[]): T[] =>
  lists
    .flatMap((list) => [...list.entries()])
    .sort(([a], [b]) => a - b)
    .map(([, item]) => item);
