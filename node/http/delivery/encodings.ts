import { LRUCache } from 'lru-cache';
import { PresageError } from '../../../protocol/core/errors.ts';
import { bytesOf } from '../../../protocol/core/ports/extents.ts';
import { declareLimit, type Limit, type Metrics } from '../../../protocol/core/ports/metrics.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { Memory } from '../../platform/memory.ts';
import { type BodySource, bodyInMemory } from '../cache/reply.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { decompressed } from '../formats/text.ts';
import { type Coding, type Form, TEXT_SIZES } from '../semantics/codings.ts';
import { codingOf } from '../semantics/fields.ts';
import { ENCODERS, encodedPieces } from './coders.ts';
import type { SharedForms } from './shared-forms.ts';

/** Memory of the compressed bodies: a share of `memory.total`, up to a maximum. */
const KEPT = { share: 1 / 32, most: 64 * 1024 * 1024 };
/** Allowance for the key and the entry of a body, bytes. */
const ENTRY_BYTES = 256;
/** Stored bodies that are compressed at the same time. Reads from disk need the rest of the same thread pool. */
const WORKERS = 2;
/** Size of the stored bodies that may wait for a worker, bytes: about half a second of work. */
const WAITING_BYTES_MAX = 16 * 1024 * 1024;
/** Work for which a client waits, bytes: about 2 ms. Beyond that, it gets a faster encoder of its own. */
const AWAITED_BYTES_MAX = 64 * 1024;
/** Arriving bodies that are compressed at the same time. Each encoder takes up to 2 MiB. */
const STREAMS_MAX = 32;

/** Stands for a form that is of no use: it is no smaller than the original, or its text is too large. */
const USELESS = new Uint8Array();

/** A body as the origin has sent it. */
export interface Original {
  readonly body: BodySource;
  readonly coding: string;
  readonly stored: StoredResponse | undefined;
}

const keyOf = ({ content, headers }: Replica, form: Form): string =>
  `${form} ${codingOf(headers)} ${content}`;

export interface EncodingsDeps {
  readonly metrics: Metrics;
  readonly memory: Memory;
  /** In an HTTP thread, its part of the memory for compressed bodies. */
  readonly keptBytes?: number;
}

/**
 * The other forms of stored bodies. They are made once, stay in this PoP's memory, and are found by the hash of the
 * content. Only a valid replica leads to them, so purges need not know of them.
 */
export class Encodings {
  /** With HTTP threads, the forms that any thread has made. */
  shared: SharedForms | undefined;
  readonly #deps: EncodingsDeps;
  readonly #kept: LRUCache<string, Uint8Array>;
  readonly #making = new Map<string, Promise<Uint8Array>>();
  /** The last job of each worker. */
  readonly #workers: Promise<unknown>[] = Array.from({ length: WORKERS }, () => Promise.resolve());
  readonly #limits: Readonly<Record<'waiting' | 'streams', Limit>>;
  #waitingBytes = 0;
  #streams = 0;
  #jobs = 0;

  constructor(deps: EncodingsDeps) {
    const { metrics, memory } = deps;
    const maxSize = Math.min(KEPT.most, deps.keptBytes ?? Math.ceil(KEPT.share * memory.limit.max));
    const kept = declareLimit(metrics, 'compression.memory', {
      max: maxSize,
      used: () => this.#kept.calculatedSize,
    });
    this.#deps = deps;
    this.#kept = new LRUCache({
      maxSize,
      sizeCalculation: ({ length }) => length + ENTRY_BYTES,
      dispose: (_body, _key, reason) => reason === 'evict' && kept.reject(),
    });
    this.#limits = {
      waiting: declareLimit(metrics, 'compression.backlog', {
        max: WAITING_BYTES_MAX,
        used: () => this.#waitingBytes,
      }),
      streams: declareLimit(metrics, 'compression.streams', { max: STREAMS_MAX, used: () => this.#streams }),
    };
  }

  /** Returns a form that has been made. It is empty if it is of no use. */
  get(replica: Replica, form: Form): Uint8Array | undefined {
    const key = keyOf(replica, form);
    const own = this.#kept.get(key);
    if (own) return own;
    const shared = this.shared?.get(key);
    if (shared) this.#kept.set(key, shared);
    return shared;
  }

  /** Returns a body in another form, or `undefined` if the original is the better one to send now. */
  bodyOf(original: Original, form: Coding): BodySource | undefined {
    const { body, coding, stored } = original;
    const kept = stored && this.get(stored.replica, form);
    if (kept) return kept.length > 0 ? bodyInMemory(kept) : undefined;
    if (coding !== 'identity' || this.#lacksMemory) return void this.prepare(original, form);
    const isStreamed =
      this.#streams < STREAMS_MAX &&
      (!stored || this.#waitingBytes + stored.replica.size > AWAITED_BYTES_MAX);
    if (isStreamed)
      return {
        size: undefined,
        isPassed: body.isPassed === true,
        read: () => {
          this.prepare(original, form);
          return this.#stream(body, form);
        },
        trailers: () => body.trailers?.() ?? [],
      };
    if (!stored) return void this.#limits.streams.reject();
    const key = keyOf(stored.replica, form);
    if (!this.#making.has(key) && this.#waitingBytes >= WAITING_BYTES_MAX)
      return void this.#limits.waiting.reject();
    const make = () => this.#making.get(key) ?? this.#make(original, form, key);
    return {
      size: undefined,
      async *read() {
        yield* bodyInMemory(await make()).read();
      },
    };
  }

  /** Starts to make a form of a stored body for later clients, unless that would exceed a limit. */
  prepare(original: Original, form: Coding): void {
    const replica = original.stored?.replica;
    if (!replica || this.#lacksMemory || this.#making.has(keyOf(replica, form)) || this.get(replica, form))
      return;
    if (this.#waitingBytes >= WAITING_BYTES_MAX) this.#limits.waiting.reject();
    else void this.#make(original, form, keyOf(replica, form));
  }

  get #lacksMemory(): boolean {
    return this.#deps.memory.spareBytes <= 0;
  }

  #make(original: Original, form: Coding, key: string): Promise<Uint8Array> {
    const { size = 0 } = original.body;
    const run = async () => {
      const body = await wholeForm(original, form);
      const kept = body.length < size ? body : USELESS;
      this.#kept.set(key, kept);
      this.shared?.add(key, kept);
      this.#deps.metrics.count('edge_compressed_total', { coding: form, body: 'stored' });
      return body;
    };
    const worker = this.#jobs++ % WORKERS;
    const made = (this.#workers[worker] as Promise<unknown>).then(run).finally(() => {
      this.#making.delete(key);
      this.#waitingBytes -= size;
    });
    this.#waitingBytes += size;
    this.#making.set(key, made);
    // Discard the result, or the worker's promise chain would keep a failure or a body.
    this.#workers[worker] = made.then(
      () => undefined,
      () => undefined,
    );
    return made;
  }

  async *#stream(original: BodySource, coding: Coding): AsyncGenerator<Uint8Array> {
    this.#streams += 1;
    this.#deps.metrics.count('edge_compressed_total', { coding, body: 'arriving' });
    try {
      yield* encodedPieces(ENCODERS[coding].stream(), bytesOf(original.read()));
    } finally {
      this.#streams -= 1;
    }
  }
}

/** Returns a stored body in another form. Throws the error of the body. */
async function wholeForm({ body, coding }: Original, form: Coding): Promise<Uint8Array> {
  const pieces: Uint8Array[] = [];
  let size = 0;
  try {
    for await (const piece of decompressed(bytesOf(body.read()), coding)) {
      size += piece.length;
      if (size > TEXT_SIZES.most) return USELESS;
      pieces.push(Buffer.from(piece));
    }
  } catch (error) {
    // Leave a body as it is if zlib rejects it. Browsers forgive more, such as bytes after the end.
    if (coding !== 'identity' && !(error instanceof PresageError)) return USELESS;
    throw error;
  }
  for await (const piece of encodedPieces(ENCODERS[form].stored(size), [Buffer.concat(pieces.splice(0))]))
    pieces.push(piece);
  // Copy the result, because a slice of Node's buffer pool would keep the whole pool in memory.
  return new Uint8Array(Buffer.concat(pieces));
}
