import { PresageError } from '../../../protocol/core/errors.ts';
import { declareLimit, type Metrics } from '../../../protocol/core/ports/metrics.ts';
import type { OpenFiles } from '../../platform/open-files.ts';
import type { Signal } from '../messages/cancellation.ts';

export type StreamKind = 'tunnels' | 'events' | 'grpc' | 'uploads';

export interface ProxiedStream {
  /** Counts bytes from the client (`in`) or to it (`out`). */
  count(direction: 'in' | 'out', bytes: number): void;
  /** May be called repeatedly. */
  close(): void;
}

/** Counts the exchanges that bypass the cache, and may last for any time. Each keeps a connection to its origin. */
export class ProxiedStreams {
  readonly #metrics: Metrics;
  readonly #files: OpenFiles;
  readonly #kinds: Readonly<Record<StreamKind, Set<ProxiedStream>>>;

  constructor({ metrics, files }: { readonly metrics: Metrics; readonly files: OpenFiles }) {
    const max = files.limit ?? 0;
    const counted = (kind: StreamKind) => {
      const open = new Set<ProxiedStream>();
      declareLimit(metrics, `http.${kind}`, { max, used: () => open.size });
      return open;
    };
    this.#metrics = metrics;
    this.#files = files;
    this.#kinds = {
      tunnels: counted('tunnels'),
      events: counted('events'),
      grpc: counted('grpc'),
      uploads: counted('uploads'),
    };
  }

  /** Registers a stream until it is closed, or until `signal` aborts. Throws `HTTP_OVERLOADED`. */
  open(kind: StreamKind, signal?: Signal): ProxiedStream {
    const open = this.#kinds[kind];
    signal?.throwIfAborted();
    // Exempt uploads: writes are refused last, and they queue for the origin, so they cannot use up the open files.
    if (kind !== 'uploads' && this.#files.areShort('stream'))
      throw new PresageError('HTTP_OVERLOADED', 'the limit of open files is reached');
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
