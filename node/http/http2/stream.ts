import type { Transit } from '../messages/transit.ts';
import type { OutgoingFrame } from './frames.ts';
import { DEFAULT_PRIORITY, type Priority } from './priorities.ts';
import type { RequestBody } from './request-body.ts';

/** Writes a response piece by piece. */
export interface StreamWriter {
  readonly headersSent: boolean;
  /** Reports that body bytes have left the queue. */
  sent(bytes: number): void;
  closed(): void;
}

export interface QueuedFrame extends OutgoingFrame {
  /** Takes the place of the payload of DATA. */
  readonly transit?: Transit;
}

/** A stream whose response is not sent completely. */
export class Stream {
  readonly id: number;
  /** Bytes that the client accepts. SETTINGS can make this negative. */
  sendWindow: number;
  /** Absent if the request ends with its head. */
  body: RequestBody | undefined;
  /** Absent if the response is a prepared one. */
  writer: StreamWriter | undefined;
  isWrite = false;
  /** Size of the request's headers. */
  headBytes = 0;
  /** Memory of the unsent parts of the response, bytes. Until the response has a head, it is a reservation. */
  heldBytes = 0;
  /** Unsent parts of the response. Header blocks and DATA may be larger than one frame. */
  readonly queue: QueuedFrame[] = [];
  /** Number of consecutive checks that found the response waiting for the client. */
  stalls = 0;
  priority: Priority = DEFAULT_PRIORITY;
  sentBytes = 0;
  /** The bytes that the connection had sent when this stream began to wait for its turn. */
  queuedAt = 0;
  /** Whether the response has once waited too long for more urgent ones. */
  isOverdue = false;

  constructor(id: number, sendWindow: number) {
    this.id = id;
    this.sendWindow = sendWindow;
  }
}
