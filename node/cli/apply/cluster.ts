import { effectOf, sumOfEffects } from '../../../protocol/admin/canary/effect.ts';
import type { Preview } from '../../../protocol/admin/canary/reports.ts';
import type { SampledRequest } from '../../../protocol/admin/canary/sample.ts';
import {
  CHARTERS_CALL,
  type CharterStanding,
  COMMIT_CALL,
  HOLD_CALL,
  PRELOAD_CALL,
  PREVIEW_CALL,
  STANDING_CALL,
  TRY_CALL,
} from '../../../protocol/admin/operator/change-calls.ts';
import { draftOf, openCharter, type SignedCharter } from '../../../protocol/cluster/charter/document.ts';
import { coded, codeOf, PresageError } from '../../../protocol/core/errors.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { type Difference, differencesOf } from '../../admin/canary/difference.ts';
import { NO_PREVIEW, planOf } from '../../admin/canary/plan.ts';
import type { Answer, OperatorLink } from '../../p2p/operator/link.ts';
import { renewDue } from '../../p2p/operator/renewal.ts';
import type { FoundPop } from '../../p2p/operator/survey.ts';
import { type CharterSigner, isOperator, saveCharter, savedVersion, signTable } from './signer.ts';
import type { ApplyTarget, Committed } from './target.ts';

/** Number of PoPs that a run holds. Two runs exclude each other if both can reach one of them. */
const HOLDERS = 3;
/** Timeout of a call that a PoP answers immediately, ms. */
const BRIEF_MS = 8_000;
/** Requests in the last minute with which a PoP has enough traffic for a canary. */
const ENOUGH_TRAFFIC = 600;

export interface ClusterChange {
  readonly run: string;
  readonly file: string;
  readonly table: Record<string, unknown>;
  /** Name of the canary PoP. */
  readonly on: string | undefined;
}

interface Planned {
  /** Undefined if no PoP has a charter. */
  readonly base: SignedCharter | undefined;
  /** The same as `base` if nothing differs. */
  readonly next: SignedCharter;
  readonly standings: readonly Answer<CharterStanding>[];
  readonly previews: readonly Replied<Preview>[];
}

type Replied<Reply> = { readonly pop: FoundPop; readonly reply: Reply };

const replied = <Reply>(answers: readonly Answer<Reply>[]): Replied<Reply>[] =>
  answers.flatMap((answer) => (answer.error ? [] : [answer]));

/** Changes the charter of a cluster. The signed charter leaves this machine only after its canary. */
export class ClusterTarget implements ApplyTarget {
  readonly #link: OperatorLink;
  readonly #signer: CharterSigner;
  readonly #change: ClusterChange;
  readonly #held = new Set<FoundPop>();
  #planned: Planned | undefined;
  #trier: FoundPop | undefined;

  constructor(link: OperatorLink, signer: CharterSigner, change: ClusterChange) {
    this.#link = link;
    this.#signer = signer;
    this.#change = change;
  }

  async hold(): Promise<void> {
    const hold = (pop: FoundPop) => this.#link.call(pop, HOLD_CALL, this.#change.run, BRIEF_MS);
    if (this.#held.size > 0) return void (await Promise.allSettled([...this.#held].map(hold)));
    let failure: unknown;
    // All runs use the same order, so one of them gets through.
    for (const pop of this.#link.pops.filter(({ failure }) => !failure).slice(0, HOLDERS)) {
      try {
        await hold(pop);
        this.#held.add(pop);
      } catch (error) {
        failure = error;
        if (codeOf(error) !== 'CHANGE_BUSY') continue;
        await this.#release();
        break;
      }
    }
    if (this.#held.size === 0) throw failure;
  }

  async plan(requests: readonly SampledRequest[] | undefined) {
    const standings = await this.#link.callAll(STANDING_CALL, undefined);
    const known = await this.#charters(standings);
    const [base] = known;
    const seen = replied(standings).map(({ reply }) => reply.seen);
    const version = 1 + Math.max(await savedVersion(this.#signer), ...seen);
    const signed = signTable(
      this.#signer,
      this.#change,
      version,
      known.map(({ charter }) => charter),
    );
    const [before, after] = [base?.charter ?? { ...signed.charter, sites: [] }, signed.charter];
    const differences = [...differencesOf(before, after), ...this.#revokedSigner(base)];
    const next = differences.length === 0 && base ? base : signed;
    if (next !== base) this.#checkReaders(next, base);

    const current = replied(standings).filter(({ reply }) => !base || reply.hash === base.terms.hash);
    const pops = next === base ? [] : current.map(({ pop }) => pop);
    const answers = await this.#link.callAll(PREVIEW_CALL, draftOf(next.encoded), pops);
    const previews = replied(answers);
    if (previews.length === 0 && answers[0]?.error) throw answers[0].error;
    this.#planned = { base, next, standings, previews };
    const effect = requests
      ? effectOf(new Sites(before), new Sites(after), requests)
      : sumOfEffects(previews.map(({ reply }) => reply.effect));
    const plan = planOf(before, after, differences, {
      ...NO_PREVIEW,
      effect,
      unreachable: unreachableIn(previews),
    });
    return { ...plan, version: base?.terms.version ?? 0 };
  }

  async try(durationMs: number): Promise<string> {
    const { base, next, standings, previews } = this.#plan();
    const { run, on } = this.#change;
    const pop = on === undefined ? chooseTrier(previews) : previews.find((one) => one.pop.name === on)?.pop;
    if (!pop) {
      const names = previews.map((one) => one.pop.name).join(', ');
      throw new PresageError(
        'CONFIG_INVALID',
        `--on ${on}: expected a PoP that can try the charter: ${names}`,
      );
    }
    const hash = base?.terms.hash ?? replied(standings)[0]?.reply.hash ?? '';
    this.#trier = pop;
    this.#held.add(pop);
    await this.#link.call(pop, TRY_CALL, { run, base: hash, draft: draftOf(next.encoded), durationMs });
    return pop.name;
  }

  async watch() {
    return this.#trier ? this.#link.call(this.#trier, HOLD_CALL, this.#change.run, BRIEF_MS) : null;
  }

  async commit(): Promise<Committed> {
    const { base, next, standings } = this.#plan();
    const { version, hash } = next.terms;
    const [first = this.#trier] = this.#trier ? [] : this.#held;
    if (next !== base && first) {
      await this.#link
        .call(first, COMMIT_CALL, { run: this.#change.run, charter: next.encoded })
        .catch((error) => {
          // Without a reply, the PoP may be passing the charter on.
          if (!['CLUSTER_UNREACHABLE', 'PEER_TIMEOUT', 'PEER_UNKNOWN'].includes(codeOf(error))) throw error;
        });
    }
    const obeying = replied(standings).filter(({ reply }) => reply.hash === hash);
    const lagging = this.#link.pops.filter((pop) => !obeying.some((one) => one.pop === pop));
    const delivered = await this.#link.callAll(COMMIT_CALL, { run: null, charter: next.encoded }, lagging);
    const answers: Answer<CharterStanding>[] = [...obeying, ...delivered];
    const done = replied(answers).filter(({ reply }) => reply.hash === hash);
    const drained = new Set(done.flatMap(({ reply }) => reply.drained));
    const missing = answers.filter(
      ({ pop }) => !drained.has(pop.pop) && !done.some((one) => one.pop === pop),
    );
    const warnings = done.some(({ reply }) => reply.needsRestart)
      ? ['the new epoch or horizon takes effect when you restart the PoPs']
      : [];
    await saveCharter(this.#signer, next).catch((error: unknown) => warnings.push(coded(error).message));
    return {
      version,
      acknowledged: done.map(({ pop }) => pop.name).sort(),
      missing: missing.map((answer) => ({ name: answer.pop.name, reason: whyMissing(answer) })),
      warnings,
    };
  }

  async renew(): Promise<readonly string[]> {
    if (!isOperator(this.#signer)) return [];
    const renewals = await renewDue(this.#signer, this.#link, Date.now());
    return renewals.filter(({ delivered }) => delivered).map(({ name }) => name);
  }

  async close(): Promise<void> {
    await this.#release();
    await this.#link.close();
  }

  #plan(): Planned {
    if (this.#planned) return this.#planned;
    throw new PresageError('INTERNAL', 'the change has no plan');
  }

  async #release(): Promise<void> {
    const held = [...this.#held];
    this.#held.clear();
    await Promise.allSettled(
      held.map((pop) => this.#link.call(pop, PRELOAD_CALL, this.#change.run, BRIEF_MS)),
    );
  }

  /** Fetches the charters of the PoP with the newest one. */
  async #charters(standings: readonly Answer<CharterStanding>[]): Promise<SignedCharter[]> {
    const [newest] = replied(standings).sort(
      ({ reply: a }, { reply: b }) => b.version - a.version || (a.hash < b.hash ? 1 : -1),
    );
    if (!newest) throw standings.find(({ pop }) => !pop.failure)?.error;
    const { operatorKey, genesis } = this.#signer;
    const encoded = await this.#link.call(newest.pop, CHARTERS_CALL, undefined);
    return encoded.map((one) => openCharter(one, operatorKey, genesis));
  }

  /** PoPs that lack a charter refuse it once its key is revoked, so it must be signed again. */
  #revokedSigner(base: SignedCharter | undefined): Difference[] {
    const signer = base?.signer;
    if (!signer || !this.#link.revocations?.revoked.some(({ pop }) => pop === signer.key)) return [];
    const to = isOperator(this.#signer) ? 'operator.key' : this.#signer.name;
    return [{ where: '', key: 'signed by', from: `${signer.name} (revoked)`, to }];
  }

  /** Throws `CHARTER_TOO_NEW` if a running PoP cannot read what `next` adds. The cluster would withhold it. */
  #checkReaders(next: SignedCharter, base: SignedCharter | undefined): void {
    const added = next.features.filter((name) => !base?.features.includes(name));
    const lacking = this.#link.pops.flatMap(({ name, release, features, failure }) => {
      const unread = added.filter((feature) => features?.includes(feature) === false);
      const isRunning = !failure || failure.code === 'PEER_INCOMPATIBLE';
      return isRunning && unread.length > 0 ? [`${name} (${release}) cannot read ${unread.join(', ')}`] : [];
    });
    if (lacking.length === 0) return;
    const remedy =
      'Upgrade these PoPs first, or do without the feature. `charterKey` means: use operator.key.';
    throw new PresageError('CHARTER_TOO_NEW', lacking.join('\n'), { remedy });
  }
}

/** Returns the most informative PoP for a canary. Among those with enough traffic, it has the fewest clients. */
function chooseTrier(previews: readonly Replied<Preview>[]): FoundPop | undefined {
  const evidence = ({ effect, traffic, unreachable }: Preview) =>
    traffic === 0 ? 0 : 1 + effect.shifts.length + unreachable.length;
  return previews.toSorted(
    ({ reply: a }, { reply: b }) =>
      Math.min(b.traffic, ENOUGH_TRAFFIC / 10) - Math.min(a.traffic, ENOUGH_TRAFFIC / 10) ||
      evidence(b) - evidence(a) ||
      Math.min(b.traffic, ENOUGH_TRAFFIC) - Math.min(a.traffic, ENOUGH_TRAFFIC) ||
      a.traffic - b.traffic,
  )[0]?.pop;
}

function unreachableIn(previews: readonly Replied<Preview>[]): Preview['unreachable'] {
  const failures = previews.flatMap(({ pop, reply }) => reply.unreachable.map((one) => ({ ...one, pop })));
  return [...Map.groupBy(failures, ({ origin }) => origin)].map(([origin, all]) => ({
    origin,
    reason: `${all[0]?.reason} at ${all.map(({ pop }) => pop.name).join(', ')}`,
  }));
}

function whyMissing(answer: Answer<CharterStanding>): string {
  if (!answer.error) return `it obeys another charter, of version ${answer.reply.version}`;
  if (answer.error.code !== 'PEER_INCOMPATIBLE')
    return `${answer.error.message}; it gets the charter when it is back`;
  return "its release cannot acknowledge; it takes the charter with the cluster's next decision";
}
