import type { PopId } from '../ids.ts';

/** Admitted, connected peers. */
export interface Peers {
  readonly self: PopId;
  connected(): readonly PopId[];
  /**
   * Measured round trip in ms, if there is a measurement. It may include stalls of both PoPs, as a deadline should. With
   * `without-stalls`, a connected peer counts as near until measurements show that it is not.
   */
  roundTripMs(peer: PopId, kind?: 'without-stalls'): number | undefined;
  /** Whether a connected peer has missed a ping, and has sent nothing else. If absent, none is silent. */
  isSilent?(peer: PopId): boolean;
  /** Calls `listener` when a peer is admitted or lost. Returns a function that removes it. */
  watch(listener: (peer: PopId, up: boolean) => void): () => void;
}
