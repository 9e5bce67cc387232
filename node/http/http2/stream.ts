import { DEFAULT_WINDOW, type OutgoingFrame } from './frames.ts';

/** A stream that is open or half-closed (RFC 9113 §5.1). */
export class Stream {
  readonly id: number;
  /** Bytes that the client accepts. SETTINGS can make this negative. */
  sendWindow: number;
  /** Bytes that the client may send. */
  receiveWindow = DEFAULT_WINDOW;
  /** Bytes of the request body that Content-Length still allows. */
  bodyLeft = Number.POSITIVE_INFINITY;
  /** Whether the request is incomplete. */
  isReceiving: boolean;
  /** Whether the response is incomplete. */
  isSending = true;
  /** Whether the slow path serves the request. */
  isRelayed = false;
  /** Unsent parts of the response. Header blocks and DATA may be larger than one frame. */
  readonly queue: OutgoingFrame[] = [];
  /** Number of consecutive checks that found the response waiting for the client. */
  stalls = 0;

  constructor(id: number, sendWindow: number, isReceiving: boolean) {
    this.id = id;
    this.sendWindow = sendWindow;
    this.isReceiving = isReceiving;
  }
}
