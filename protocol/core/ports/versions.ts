/** A stream protocol or gossip topic, with the versions of it that this release still speaks. */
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
 * Returns the versions in which a broadcast reaches all PoPs that know any. That is the newest one that all of them
 * speak, so that nobody receives a message twice. If there is none, each PoP gets its newest. `audience` has the ids
 * that each PoP speaks; a PoP for which they are unknown is assumed to speak the oldest version.
 */
export function broadcastVersions<T extends Versioned<T>>(
  newest: T,
  audience: readonly (readonly string[] | undefined)[],
): T[] {
  const versions = versionsOf(newest);
  const oldest = versions.slice(-1).map(({ id }) => id);
  const reachable = audience.map((ids) => ids ?? oldest).filter((ids) => commonVersion(newest, ids));
  const shared = versions.find(({ id }) => reachable.every((ids) => ids.includes(id)));
  if (shared) return [shared];
  return versions.filter((version) => reachable.some((ids) => commonVersion(newest, ids) === version));
}
