/** A stream protocol or gossip topic, with the version of it that the previous release needs. */
export interface Versioned<Self> {
  readonly id: string;
  /**
   * Earlier versions, newest first. Each has its own id, and codecs that convert between its bytes and today's
   * messages, so that callers and handlers know only one form.
   */
  readonly older?: readonly Self[];
}

/** Returns all versions, newest first. */
export const versionsOf = <T extends Versioned<T>>(newest: T): T[] => [newest, ...(newest.older ?? [])];

/** Returns the newest version whose id is in `spoken`. */
export const commonVersion = <T extends Versioned<T>>(newest: T, spoken: readonly string[]): T | undefined =>
  versionsOf(newest).find(({ id }) => spoken.includes(id));

/**
 * Returns the version for a broadcast: the newest one that all PoPs speak. `audience` has the ids that each of them
 * speaks. A PoP that knows no version lowers none.
 */
export function broadcastVersion<T extends Versioned<T>>(
  newest: T,
  audience: readonly (readonly string[])[],
): T {
  const readers = audience.filter((ids) => commonVersion(newest, ids));
  return versionsOf(newest).find(({ id }) => readers.every((ids) => ids.includes(id))) ?? newest;
}
