import { BoundedMap } from '../../../protocol/core/bounded-map.ts';

/** Maximum number of groups that are remembered. */
const GROUPS_MAX = 4_096;
/** Maximum lead of a value, so that a change of the clients soon takes effect. */
const VOTES_MAX = 8;

/** Finds the value that most recent requests of each group have, with the Boyer-Moore majority vote. */
export class Majority {
  readonly #leaders = new BoundedMap<number | string, { value: string; votes: number }>(GROUPS_MAX);

  get isEmpty(): boolean {
    return this.#leaders.size === 0;
  }

  of(group: number | string): string | undefined {
    return this.#leaders.get(group)?.value;
  }

  vote(group: number | string, value: string): void {
    const leader = this.#leaders.get(group);
    if (!leader || leader.votes === 0) this.#leaders.set(group, { value, votes: 1 });
    else leader.votes = leader.value === value ? Math.min(leader.votes + 1, VOTES_MAX) : leader.votes - 1;
  }
}

/** Returns the host and the extension of a key, or nothing without one. Browsers send the same Accept in all folders. */
export const typeOf = (key: string): string =>
  /^([^/]*\/)[^?]*(\.\w{1,8})(?:\?|$)/.exec(key)?.slice(1).join('') ?? '';
