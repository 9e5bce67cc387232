import { PresageError } from '../../../protocol/core/errors.ts';
import { declareLimit, type Limit, type Metrics } from '../../../protocol/core/ports/metrics.ts';
import type { Signal } from '../messages/cancellation.ts';

export type StreamKind = 'tunnels' | 'events' | 'grpc' | 'uploads';

export interface ProxiedStream {
  /** Counts bytes from the client (`in`) or to it (`out`). */
  count(direction: 'in' | 'out', bytes: number): void;
  /** May be called repeatedly. */
  close(): void;
}

/** Limits and counts the exchanges that bypass the cache, and may last for any time. */
export class ProxiedStreams {
  readonly #metrics: Metrics;
  readonly #kinds: Readonly<Record<StreamKind, { readonly open: Set<ProxiedStream>; readonly limit: Limit }>>;

  constructor(maxConnections: number, metrics: Metrics) {
    // Their connections are never idle, so each kind gets only a share.
    const share = (kind: StreamKind, part: number) => {
      const open = new Set<ProxiedStream>();
      const max = Math.ceil(maxConnections * part);
      return { open, limit: declareLimit(metrics, `http.${kind}`, { max, used: () => open.size }) };
    };
    this.#metrics = metrics;
    this.#kinds = {
      tunnels: share('tunnels', 1 / 2),
      events: share('events', 1 / 4),
      grpc: share('grpc', 1 / 4),
      uploads: share('uploads', 1 / 4),
    };
  }

  /** Registers a stream until it is closed, or until `signal` aborts. Throws `HTTP_OVERLOADED`. */
  open(kind: StreamKind, signal?: Signal): ProxiedStream {
    const { open, limit } = this.#kinds[kind];
    signal?.throwIfAborted();
    if (open.size >= limit.max) {
      limit.reject();
      throw new PresageError('HTTP_OVERLOADED', `the limit http.${kind} is reached`);
    }
    const stream: ProxiedStream = {
      count: (direction, bytes) => this.#metrics.count('http_stream_bytes_total', { kind, direction }, bytes),
      close: () => void open.delete(stream),
    };
    open.add(stream);
    signal?.addEventListener('abort', stream.close);
    this.#metrics.count('http_streams_total', { kind });
    return stream;
  }
}
