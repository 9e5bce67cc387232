/**
 * What a request can wait for, in the words of the manual. A request that waits for several things at a time is charged
 * to the first of them here: a fetch that has no connection yet waits for `connection`, and not for `origin`.
 *
 * Reports between PoPs and the history on disk list these by position. See `TALLIED` before you change them.
 */
export const WAITS = {
  disk: 'The disk of this PoP',
  client: 'The client, which reads or uploads slowly, or has pipelined the request behind others',
  uplink: 'The link of this PoP, which is full',
  quota: 'A quota of the client network, or the limit of a rule',
  memory: 'Memory of this PoP',
  processor: 'Processor time of this PoP',
  connection: 'A free connection to the origin',
  origin: 'The origin',
  peer: 'Another PoP: a parent, or one that stores the response',
  collapsed: 'The fetch of another request',
  other: 'Time without a name',
} as const;

export type WaitName = keyof typeof WAITS;
export const WAIT_NAMES = Object.keys(WAITS) as WaitName[];

/** The time of a request by what it has waited for, real ms. */
export type Waited = Partial<Record<WaitName, number>>;

export const entriesOf = (waited: Waited): [WaitName, number][] =>
  Object.entries(waited) as [WaitName, number][];

/** Adds `more`, multiplied by `factor`, to `sum`, and returns that. */
export function addWaited(sum: Waited, more: Waited, factor = 1): Waited {
  for (const [name, ms] of entriesOf(more)) sum[name] = (sum[name] ?? 0) + factor * ms;
  return sum;
}

/** Returns the waits as operators see them: in whole ms, longest first, and without those that round to 0. */
export const shownWaits = (waited: Waited = {}): Waited =>
  Object.fromEntries(
    entriesOf(waited)
      .map(([name, ms]) => [name, Math.round(ms)] as const)
      .filter(([, ms]) => ms > 0)
      .sort((a, b) => b[1] - a[1]),
  );
