import { BoundedMap } from '../../core/bounded-map.ts';
import { addFew, Coverage, exampleOf, patternOfTarget } from './coverage.ts';
import {
  type CheckCounts,
  type CheckFinding,
  countsOf,
  type DifferenceCause,
  FINDINGS_MAX,
  NAMED_MAX,
  type RuleReport,
} from './messages.ts';
import { byGravity } from './verdict.ts';

/** Maximum numbers of rules, of the patterns with differences under one, and of the traits of one finding. */
const RULES_MAX = 1_024;
const ENTRIES_MAX = 48;
const TRAITS_MAX = 48;
/** Number of client networks that must have seen a difference before it is a problem. */
export const WITNESSES = 3;
/** Time after its last occurrence for which a difference stays a problem, ms. */
const PROBLEM_MS = 24 * 3_600_000;

/** A request whose response was compared. */
export interface Compared {
  /** Path and query, as the client sent them. */
  readonly target: string;
  readonly network: string;
  /** The traits in which it differs from the request whose response is stored. */
  readonly traits: readonly string[];
  /** The parts in which the two responses differ. */
  readonly parts: readonly string[];
}

interface Seen {
  responses: number;
  readonly networks: Set<string>;
}

/** The differences with one cause under one pattern of paths. */
interface Entry extends Seen {
  readonly cause: DifferenceCause;
  readonly pattern: string;
  readonly traits: BoundedMap<string, Seen>;
  readonly parts: Set<string>;
  readonly examples: Set<string>;
  problemUntil: number;
}

/** What the comparisons have shown about one rule. Times are monotonic ms. */
export class RuleRecord {
  readonly counts: CheckCounts = countsOf(() => 0);
  readonly coverage = new Coverage();
  readonly #entries = new Map<string, Entry>();
  /** Comparisons in which the request made no difference, by pattern and trait. */
  readonly #harmless = new BoundedMap<string, number>(512);

  /** Records a comparison. Without a cause, the responses were equal. */
  add(compared: Compared, cause: DifferenceCause | undefined): void {
    this.counts.compared += 1;
    if (cause) {
      this.counts.different += 1;
      this.#enter(compared, cause);
    }
    this.#noteHarmless(compared, cause);
  }

  #noteHarmless(compared: Compared, cause: DifferenceCause | undefined): void {
    if (cause === 'request' || cause === 'unknown') return;
    const pattern = patternOfTarget(compared.target);
    for (const trait of compared.traits)
      this.#harmless.set(`${pattern} ${trait}`, (this.#harmless.get(`${pattern} ${trait}`) ?? 0) + 1);
  }

  /** Gives its cause to a difference that was `unknown`. */
  explain(compared: Compared, cause: DifferenceCause): void {
    const entry = this.#entryOf(compared, 'unknown');
    entry.responses -= 1;
    if (entry.responses <= 0) this.#entries.delete(`unknown ${entry.pattern}`);
    this.#enter(compared, cause);
    this.#noteHarmless(compared, cause);
  }

  /**
   * Tells how well a difference that was just added is attested: the traits to blame, and the networks that have seen it
   * with the first of them.
   */
  evidenceFor(compared: Compared, cause: DifferenceCause, now: number) {
    const entry = this.#entryOf(compared, cause);
    const traits = this.#culpritsOf(entry, compared.traits);
    const [trait = ''] = traits;
    const { networks } = entry.traits.get(trait) ?? entry;
    return { traits, networks, isProblem: now < entry.problemUntil };
  }

  confirm(compared: Compared, cause: DifferenceCause, now: number): void {
    this.#entryOf(compared, cause).problemUntil = now + PROBLEM_MS;
  }

  /** Takes the differences that seemed to have this cause for chance. */
  refute(compared: Compared, cause: DifferenceCause): void {
    const { pattern, responses } = this.#entryOf(compared, cause);
    this.#entries.delete(`${cause} ${pattern}`);
    this.#enter(compared, 'random').responses += Math.max(0, responses - 1);
  }

  findings(now: number): CheckFinding[] {
    const all = [...this.#entries.values()].map((entry) => ({
      cause: entry.cause,
      pattern: entry.pattern,
      responses: entry.responses,
      isProblem: now < entry.problemUntil,
      traits: this.#culpritsOf(entry, [...entry.traits.keys()]),
      parts: [...entry.parts],
      examples: [...entry.examples],
    }));
    return all.sort(byGravity).slice(0, FINDINGS_MAX);
  }

  #enter(compared: Compared, cause: DifferenceCause): Entry {
    const entry = this.#entryOf(compared, cause);
    const count = (seen: Seen): Seen => {
      seen.responses += 1;
      addFew(seen.networks, [compared.network], WITNESSES);
      return seen;
    };
    count(entry);
    addFew(entry.parts, compared.parts);
    addFew(entry.examples, [exampleOf(compared.target)]);
    if (cause === 'time') this.counts.outdated += 1;
    if (cause === 'request' || cause === 'unknown')
      for (const trait of compared.traits)
        entry.traits.set(trait, count(entry.traits.get(trait) ?? { responses: 0, networks: new Set() }));
    return entry;
  }

  #entryOf({ target }: Compared, cause: DifferenceCause): Entry {
    const own = patternOfTarget(target);
    const pattern = this.#entries.size < ENTRIES_MAX || this.#entries.has(`${cause} ${own}`) ? own : '/*';
    const entry: Entry = this.#entries.get(`${cause} ${pattern}`) ?? {
      cause,
      pattern,
      responses: 0,
      networks: new Set(),
      traits: new BoundedMap(TRAITS_MAX),
      parts: new Set(),
      examples: new Set(),
      problemUntil: 0,
    };
    this.#entries.set(`${cause} ${pattern}`, entry);
    return entry;
  }

  #shareOf({ traits, pattern }: Entry, trait: string): number {
    const { responses = 1 } = traits.get(trait) ?? {};
    return responses / (responses + (this.#harmless.get(`${pattern} ${trait}`) ?? 0));
  }

  /** The trait to blame is in most requests with a difference, and in few without one. Several may be tied. */
  #culpritsOf(entry: Entry, traits: readonly string[]): string[] {
    const scores = traits.map(
      (trait) => (entry.traits.get(trait)?.responses ?? 0) ** 2 * this.#shareOf(entry, trait),
    );
    const best = Math.max(...scores);
    return traits.filter((_, at) => best > 0 && scores[at] === best).slice(0, NAMED_MAX);
  }
}

type Subject = Pick<RuleReport, 'site' | 'rule' | 'isTrial'>;

/** The results of shadow mode and spot checks at one PoP, in bounded memory and without the value of any cookie. */
export class CheckLedger {
  readonly #records = new BoundedMap<string, Subject & { readonly record: RuleRecord }>(RULES_MAX);

  recordOf(subject: Subject): RuleRecord {
    const id = `${subject.site} ${subject.isTrial} ${subject.rule}`;
    const known = this.#records.get(id) ?? { ...subject, record: new RuleRecord() };
    this.#records.set(id, known);
    return known.record;
  }

  report(now: number): RuleReport[] {
    return [...this.#records.values()].map(({ record, ...subject }) => ({
      ...subject,
      counts: { ...record.counts },
      findings: record.findings(now),
      ...(subject.isTrial && { covered: record.coverage.report() }),
    }));
  }

  forget(site: string): void {
    for (const [id, known] of this.#records) if (known.site === site) this.#records.delete(id);
  }
}
