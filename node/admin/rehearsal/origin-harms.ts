import { hash } from 'node:crypto';
import { type CheckSample, Noise } from '../../../protocol/admin/checks/noise.ts';
import type { Play } from '../../../protocol/admin/rehearsal/known-urls.ts';
import { urlOf } from '../../../protocol/admin/rehearsal/known-urls.ts';
import type { Harm } from '../../../protocol/admin/rehearsal/report.ts';
import { resultOf, type Scene } from '../../../protocol/admin/rehearsal/rule-harms.ts';
import { fingerprintOf } from '../../../protocol/core/fingerprint.ts';
import { UNAVAILABLE } from '../../../protocol/core/origin-statuses.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
import type { OriginRequest } from '../../http/origins/origin.ts';
import { firstOf } from '../../http/semantics/fields.ts';
import type { LoopNames } from '../../http/semantics/loops.ts';
import { HOPS_MAX, redirected, treatmentOf } from './dry-run.ts';
import { type Answer, type OriginAnswers, originRequestOf, RESPONSE_MS } from './origin-answers.ts';

/** Parameters of campaigns, which pages repeat in their links without depending on them. */
const TRACKING = /(?:\?|&(?:amp;)?)(?:utm_\w+|\w+clid|mc_[ce]id|_ga|_gl)=[\w%.~+-]*/g;
/** Share of its steady words that a restless page may lose, besides as many as it changes by itself. */
const LOST_SHARE = 0.2;
const REFUSALS = [401, 403];

/** Where a request ends, after all redirects within the sites. */
interface End {
  readonly status: number;
  /** For people. */
  readonly result: string;
  /** Set if the last redirect leaves the sites. */
  readonly foreignHost?: string | undefined;
  /** Set if the origin has answered. */
  readonly answer?: Answer;
}

/** `unknown`: there was no answer within the limits, or none that says anything. */
export type Verdict = Harm | 'same' | 'unknown';

const printed = ({ status, error }: Answer): string => (error ? `${status} (${error})` : String(status));

/** Finds the harms that show in the answers of origins. */
export class OriginHarms {
  readonly #before: Sites;
  readonly #after: Sites;
  readonly #answers: OriginAnswers;
  readonly #names: LoopNames;

  constructor(before: Sites, after: Sites, answers: OriginAnswers, names: LoopNames) {
    this.#before = before;
    this.#after = after;
    this.#answers = answers;
    this.#names = names;
  }

  /** Plays a request to its end under both versions. */
  async compare(scene: Scene): Promise<Verdict> {
    const verdict = await this.#compareEnds(scene);
    return verdict === 'same' ? this.#compareSpares(scene) : verdict;
  }

  /** A difference counts only if it shows twice. */
  async #compareEnds(scene: Scene): Promise<Verdict> {
    const { play } = scene;
    const both = async (attempt: number) =>
      [
        await this.#endOf(this.#before, play, attempt),
        await this.#endOf(this.#after, play, attempt),
      ] as const;
    const [old, next] = await both(1);
    const first = old && next ? judge(scene, old, next, old) : 'unknown';
    if (typeof first === 'string' || !old) return first;
    const [oldAgain, nextAgain] = await both(2);
    if (!oldAgain || !nextAgain || !next) return first;
    // The first new answer came between the two old ones, so a clock in the page shows as noise.
    const verdict = judge(scene, old, next, oldAgain);
    return typeof verdict === 'string' ? verdict : judge(scene, oldAgain, nextAgain, old);
  }

  /** A request that must not be repeated still has a way: a server, a host name and credentials. `/` tests that. */
  async compareWays({ play, old, next }: Scene): Promise<Verdict> {
    const ask = (request: OriginRequest | undefined) =>
      request && this.#answers.of({ ...request, path: '/' });
    const [was, is] = await Promise.all(
      [old, next].map((one) => ask(originRequestOf(one, { ...play, raw: [] }, this.#names))),
    );
    if (!was || !is || was.status >= 500 || is.status < 400 || is.status === was.status) return 'unknown';
    // Another server need not have a page there.
    const isTelling = UNAVAILABLE.has(is.status) || old.origins?.[0] === next.origins?.[0];
    return isTelling
      ? {
          before: resultOf(old, play.status),
          after: `an error: its origin answers / with ${printed(is)} instead of ${was.status}`,
        }
      : 'unknown';
  }

  /** Tells whether the new origin can replace a stored response. */
  async refetch({ play, next }: Scene): Promise<Verdict> {
    const request = originRequestOf(next, play, this.#names);
    let answer = request && (await this.#answers.of(request));
    if (request && answer && answer.status >= 500) answer = (await this.#answers.of(request, 2)) ?? answer;
    if (!answer) return 'unknown';
    return answer.status < 500
      ? 'same'
      : { before: `${play.status} from the cache`, after: `${printed(answer)} from the failing origin` };
  }

  /** A new origin at the end of a list gets its first request during an outage. */
  async #compareSpares({ play, old, next }: Scene): Promise<Verdict> {
    const request = originRequestOf(next, play, this.#names);
    const spares = next.origins?.slice(1).filter((one) => !old.origins?.includes(one)) ?? [];
    for (const spare of request && play.isShareable ? spares : []) {
      const usual = await this.#answers.of(request!);
      const answer = await this.#answers.of({
        ...request!,
        settings: { ...request!.settings, origin: [spare] },
      });
      // A spare may be switched off.
      if (usual && answer && usual.status < 400 && answer.status >= 400 && answer.status < 500)
        return { before: printed(usual), after: `${answer.status} whenever ${spare} takes over` };
    }
    return 'same';
  }

  async #endOf(sites: Sites, first: Play, attempt: number): Promise<End | undefined> {
    let play = first;
    let start = '';
    for (let hops = 0; hops < HOPS_MAX; hops += 1) {
      const treatment = treatmentOf(sites, play);
      const request = originRequestOf(treatment, play, this.#names);
      // The change redirects a URL that must not be fetched. Its new target can still be tried.
      if (request && hops === 0 && sites === this.#before && !play.isShareable && play.target !== '/')
        return { status: play.status, result: resultOf(treatment, play.status) };
      const answer = request && (await this.#answers.of(request, attempt));
      const status = treatment.status ?? answer?.status;
      if (status === undefined) return undefined;
      const location =
        answer && status >= 300 && status < 400 ? firstOf(answer.headers, 'location') : treatment.location;
      const own = answer ? printed(answer) : resultOf(treatment);
      const result = hops === 0 ? own : `${start}, and then ${own} at ${urlOf(play).replace(/\?.*/, '')}`;
      if (location === undefined) return { status, result, ...(answer && { answer }) };
      start ||= own;
      const following = redirected(sites, play, location);
      const foreignHost = URL.parse(location, urlOf(play))?.host;
      if (!following) return { status, result: `${start} to ${foreignHost}`, foreignHost };
      play = following;
    }
    return { status: 508, result: 'a redirect loop' };
  }
}

/** `other` is a second answer to the old request. */
function judge(scene: Scene, old: End, next: End, other: End): Verdict {
  const { play, change } = scene;
  const harm = { before: old.result, after: next.result };
  if (old.status >= 500) {
    // The operator may be leaving a dead origin, so what clients last got stands for its answer.
    const isLost = play.isShareable && play.status < 400 && next.status >= 400 && next.status < 500;
    return isLost ? { ...harm, before: String(play.status) } : next.status < 400 ? 'same' : 'unknown';
  }
  if (old.status >= 400) {
    if (next.status === old.status) return play.status >= 400 ? 'same' : 'unknown';
    // Buckets answer 403 for what they lack.
    const isWorse = next.status >= 500 || (old.status === 404 && next.status >= 400 && !play.isShareable);
    const isOpened = REFUSALS.includes(play.status) && next.answer !== undefined && next.status < 400;
    return isWorse || isOpened ? harm : 'same';
  }
  if (next.answer?.error === 'ORIGIN_TIMEOUT' && (old.answer?.tookMs ?? 0) > RESPONSE_MS / 3)
    return 'unknown';
  // The rehearsal has no credentials for the target of a redirect.
  if (!old.answer && next.answer && REFUSALS.includes(next.status)) return 'unknown';
  if (next.status >= 400) return harm;
  const isStated = scene.next.action?.kind === 'respond' && change.states(scene.next.action.rule.name);
  if (next.foreignHost !== undefined) {
    if (next.foreignHost === old.foreignHost) return 'same';
    return isStated && (scene.old.action?.kind !== 'respond' || old.foreignHost) ? 'unknown' : harm;
  }
  if (isStated || !old.answer || !next.answer) return 'same';
  const [part] = new Noise(sampleOf(old.answer), sampleOf(other.answer ?? old.answer)).beyond(
    sampleOf(next.answer),
  );
  const [was = 0, is = 0] = [old.answer.length, next.answer.length];
  const hasOtherEnd = was > 0 && is > 0 && was !== is && other.answer?.length === was;
  if (part === undefined && !hasOtherEnd && !isOtherPage(old.answer, other.answer ?? old.answer, next.answer))
    return 'same';
  return part === 'status' ? harm : { ...harm, after: `${next.result} with another ${part ?? 'body'}` };
}

/** `Noise` compares words by position, so it excuses everything in a page whose number of words varies. */
function isOtherPage(first: Answer, second: Answer, next: Answer): boolean {
  const wordsOf = ({ text }: Answer) => new Set(text.replace(TRACKING, '').split(/[\s<>"']+/));
  const [all, again, now] = [wordsOf(first), wordsOf(second), wordsOf(next)];
  const steady = [...all].filter((word) => again.has(word));
  return (
    steady.filter((word) => !now.has(word)).length > all.size - steady.length + LOST_SHARE * steady.length
  );
}

/** Two servers with the same content differ in most headers, so only those count that decide what a browser does. */
function sampleOf({ status, headers: all, text: whole }: Answer): CheckSample {
  const text = whole.replace(TRACKING, '');
  const isPage = /html/i.test(firstOf(all, 'content-type') ?? '');
  const headers = [
    ['content-type', String(isPage)] as const,
    ...all.filter(([name]) => name === 'access-control-allow-origin'),
  ];
  return { fingerprint: fingerprintOf({ status, headers }, hash('sha256', text)), isShareable: true, text };
}
