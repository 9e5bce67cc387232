import type { IncomingMessage } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { codeOf } from '../../protocol/core/errors.ts';
import type { EventData, EventType } from '../../protocol/core/ports/events.ts';
import { type DaemonAddress, endpointOf, open } from '../admin/rpc/transport.ts';

export type { EventType };

/** `at` is the time at the PoP, Unix ms. `lagged` says that the reader was too slow, and has lost events. */
export type DaemonEvent<T extends EventType = EventType> =
  | { [Type in T]: { readonly type: Type; readonly data: EventData[Type] & { readonly at: number } } }[T]
  | { readonly type: 'lagged'; readonly data: { readonly lost: number } };

export interface EventOptions<T extends EventType = EventType> {
  /** All by default. */
  readonly types?: readonly T[];
  /** Whether to begin with the last events that the daemon remembers. */
  readonly recent?: boolean;
  /** Ends the events, without an error. */
  readonly signal?: AbortSignal;
}

/** Delay before reconnecting, and the silence after which a connection counts as lost: four heartbeats, ms. */
const RETRY_MS = 500;
const SILENCE_MS = 60_000;
const PASSING = new Set(['RPC_UNREACHABLE', 'ASK_TIMEOUT', 'PEER_BUSY', 'CANCELLED']);

/** See `Client.events`. */
export async function followEvents<T extends EventType>(
  daemon: DaemonAddress,
  { types = [], recent, signal }: EventOptions<T> = {},
): Promise<AsyncGenerator<DaemonEvent<T>, void>> {
  let lastId = recent ? '0' : '';
  const path = `/events?types=${types.join(',')}`;
  const subscribe = () =>
    open(endpointOf(daemon), { path, headers: { 'last-event-id': lastId }, timeoutMs: SILENCE_MS, signal });
  async function resubscribe(): Promise<IncomingMessage | undefined> {
    while (!signal?.aborted) {
      await sleep(RETRY_MS);
      try {
        return await subscribe();
      } catch (error) {
        if (!PASSING.has(codeOf(error))) throw error;
      }
    }
    return undefined;
  }
  async function* read(first: IncomingMessage): AsyncGenerator<DaemonEvent<T>, void> {
    for (let response: IncomingMessage | undefined = first; response; response = await resubscribe())
      for await (const { id, event, data } of blocksOf(response)) {
        lastId = id ?? lastId;
        if (event && data) yield { type: event, data: JSON.parse(data) } as DaemonEvent<T>;
      }
  }
  return read(await subscribe());
}

/** Yields the fields of each server-sent event, as the daemon writes them, until the connection ends in any way. */
async function* blocksOf(response: IncomingMessage): AsyncGenerator<Record<string, string | undefined>> {
  let rest = '';
  try {
    for await (const piece of response.setEncoding('utf8')) {
      const blocks = (rest + piece).split('\n\n');
      rest = blocks.pop() ?? '';
      for (const block of blocks)
        yield Object.fromEntries(block.split('\n').map((line) => line.split(/: (.*)/s)));
    }
  } catch {
    // The caller reconnects.
  }
}
