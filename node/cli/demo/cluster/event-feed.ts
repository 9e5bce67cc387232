import { type ClientRequest, request } from 'node:http';
import type { EventType, PopEvent } from '../../../../protocol/core/ports/events.ts';

/** One server-sent event of a PoP. `at` is the real time of the event there, Unix ms. */
export type FeedEvent = PopEvent & { readonly data: { readonly at: number } };

/** Delay before reconnecting, ms. */
const RETRY_MS = 500;
/** Maximum length of an incomplete event. Longer ones are discarded. */
const EVENT_CHARACTERS = 64 * 1024;

/** Follows `GET /events` on the Unix socket of a PoP, and resumes with `Last-Event-ID` after a disconnect. */
export class EventFeed {
  readonly #socket: string;
  readonly #types: readonly string[];
  readonly #onEvent: (event: FeedEvent) => void;
  #request: ClientRequest | undefined;
  #timer: NodeJS.Timeout | undefined;
  #last = 0;
  #open = false;

  constructor(
    options: { readonly socket: string; readonly types: readonly EventType[] },
    dependencies: { readonly onEvent: (event: FeedEvent) => void },
  ) {
    this.#socket = options.socket;
    this.#types = options.types;
    this.#onEvent = dependencies.onEvent;
  }

  /** Starts at the daemon's first event. Call it again after a restart, which resets the event ids. */
  open(): void {
    this.#open = true;
    this.#last = 0;
    this.#connect();
  }

  close(): void {
    this.#open = false;
    clearTimeout(this.#timer);
    this.#request?.destroy();
    this.#request = undefined;
  }

  #connect(): void {
    const outgoing = request(
      {
        socketPath: this.#socket,
        path: `/events?types=${this.#types.join(',')}`,
        headers: { host: 'localhost', 'last-event-id': String(this.#last) },
      },
      (response) => {
        let text = '';
        response.setEncoding('utf8');
        response.on('data', (piece: string) => {
          text += piece;
          for (let end = text.indexOf('\n\n'); end >= 0; end = text.indexOf('\n\n')) {
            this.#read(text.slice(0, end));
            text = text.slice(end + 2);
          }
          if (text.length > EVENT_CHARACTERS) text = '';
        });
        response.on('close', () => this.#reconnect(outgoing));
      },
    );
    this.#request = outgoing;
    outgoing.on('error', () => this.#reconnect(outgoing));
    outgoing.end();
  }

  #reconnect(ended: ClientRequest): void {
    if (!this.#open || ended !== this.#request) return;
    this.#request = undefined;
    this.#timer = setTimeout(() => this.#connect(), RETRY_MS);
  }

  #read(block: string): void {
    let type = '';
    let data = '';
    for (const line of block.split('\n')) {
      if (line.startsWith('id: ')) this.#last = Number(line.slice(4)) || this.#last;
      else if (line.startsWith('event: ')) type = line.slice(7);
      else if (line.startsWith('data: ')) data += line.slice(6);
    }
    if (type === '' || data === '') return;
    try {
      // No validation is needed, because the demo started the daemon from its own code.
      const event = { type, data: JSON.parse(data) } as FeedEvent;
      if (this.#types.includes(event.type)) this.#onEvent(event);
    } catch {
      // Skip events that are not JSON.
    }
  }
}
