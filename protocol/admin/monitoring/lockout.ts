// An origin that turns one PoP away, as with an allow list, sends no server error, and the cache and the peers hide the
// fault for popular URLs. A scanner gets refusals too, so a run of them needs a witness: a move to this origin, or URLs
// that have worked and several client networks.

/** Statuses with which an origin turns away a PoP, or a host that it does not know. */
const TURNED_AWAY: ReadonlySet<number> = new Set([400, 401, 403, 404, 421]);
/** Number of responses, URLs or client networks that are no accident. */
const SEVERAL = 3;

/** Equal refusals without a good response in between. Each set stops growing at `SEVERAL`. */
interface Refusals {
  readonly status: number;
  readonly since: number;
  at: number;
  count: number;
  /** The URLs that have worked for anonymous clients. */
  readonly pages: Set<string>;
  readonly networks: Set<string>;
}

/** Tells whether one origin refuses all that this PoP asks. Times are monotonic ms. */
export class Lockout {
  /** Refusals that the origin also sends while it works. */
  readonly #usual = new Set([400, 404]);
  #run: Refusals | undefined;
  #goodAt = Number.NEGATIVE_INFINITY;

  worked(now: number): void {
    if (this.#run?.pages.size === 0) this.#usual.add(this.#run.status);
    this.#run = undefined;
    this.#goodAt = now;
  }

  /** @param page the URL, if it has worked */
  failed(status: number, network: string, page: string | undefined, now: number): void {
    if (!TURNED_AWAY.has(status)) return;
    if (this.#run?.status !== status)
      this.#run = { status, since: now, at: now, count: 0, pages: new Set(), networks: new Set() };
    const { pages, networks } = Object.assign(this.#run, { at: now, count: this.#run.count + 1 });
    if (page !== undefined && pages.size < SEVERAL) pages.add(page);
    if (networks.size < SEVERAL) networks.add(network);
  }

  /** Refusals before `from` prove nothing. */
  failure(from: number, movedAt = Number.NEGATIVE_INFINITY): Pick<Refusals, 'status' | 'since'> | undefined {
    if (!this.#run || this.#run.at < from || this.#run.count < SEVERAL) return undefined;
    const { status, since, pages, networks } = this.#run;
    const isNew = !this.#usual.has(status) && since >= movedAt;
    const isProven =
      this.#goodAt < movedAt
        ? isNew || pages.size > 0
        : isNew && pages.size >= SEVERAL && networks.size >= SEVERAL;
    return isProven ? { status, since: Math.max(since, movedAt) } : undefined;
  }
}
