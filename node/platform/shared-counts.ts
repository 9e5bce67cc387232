/** Counts of connections or requests that the threads of a process share. */
export interface SharedCounts {
  add(key: string, change: number): void;
  /** Returns the count in other threads: for one key, or for all. */
  elsewhere(key?: string): number;
}

export const UNSHARED: SharedCounts = { add: () => undefined, elsewhere: () => 0 };
