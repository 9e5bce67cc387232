import { Readable } from 'node:stream';

/** A body that may read nothing in advance, so that only `isAwaited` shows whether its reader is behind. It emits `awaited`. */
export class PulledBody extends Readable {
  /** Whether the reader has asked for a piece, and not got it. */
  isAwaited = false;
  /** See `OriginBody`. */
  shortenPieces?: () => void;
}
