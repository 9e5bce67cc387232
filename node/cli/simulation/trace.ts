import { hash32 } from '../../../protocol/core/math/rendezvous.ts';
import { kindOfPath } from '../../../protocol/demand/summary.ts';
import { hasFileTrait, isMediaKind } from '../../../protocol/sites/file-types.ts';
import type { LoggedRange } from '../../ingest/logs/formats/range.ts';
import { COMPLETE, placeRanges, type Ranges, sharedFloats, UNPLACED } from './ranges.ts';

/** A request that another cache logged. */
export interface LoggedRequest {
  /** Unix ms. */
  readonly at: number;
  /** Address or name of the client. */
  readonly client: string;
  /** `host/path?query`. */
  readonly key: string;
  readonly bytes: number;
  /** Set for a 206. It is empty if the log does not tell the position. */
  readonly range?: Partial<LoggedRange> | undefined;
  /** Key of the page or style sheet that embeds the resource, if the log tells. */
  readonly referrer?: string | undefined;
}

/** A resource of a trace that an index lists from the time `at` on, s. */
export interface PublishedName {
  readonly at: number;
  readonly resource: number;
  readonly index: string;
  readonly predecessor?: number | undefined;
}

/** The slices of a trace. They are the resources after its files; see `slices.ts`. */
export interface TraceSlices {
  /** Size of each file, bytes. */
  readonly fileSizes: Float64Array;
  /** For each file and one more, the number of its first slice. A file in one piece has that of the next file. */
  readonly first: Uint32Array;
  /** For each resource, its file, and its offset in that. */
  readonly fileOf: Uint32Array;
  readonly offsets: Float64Array;
}

/** Requests in order of time, in columns that threads share. Resources and client networks are numbered. */
export interface Trace {
  readonly requests: number;
  /** Time of each request, s. */
  readonly at: Float64Array;
  readonly client: Uint32Array;
  readonly resource: Uint32Array;
  /** The resource that embeds the requested one, or -1. Missing if no request has one. */
  readonly referrer?: Int32Array;
  /** PoP that receives the request. */
  readonly pop: Uint16Array;
  readonly pops: number;
  /** Size of each resource, bytes. That of a file is the largest that the log shows. */
  readonly sizes: Float64Array;
  /** Kind of each resource, an index in `KINDS`. */
  readonly kinds?: Uint8Array;
  /** For each file: 1 if its first request was for a range, and 1 if clients can play it while it arrives. */
  readonly beginsWithRange?: Uint8Array;
  readonly isPlayed?: Uint8Array;
  /** What each request for a file has received; those for slices have no place here. By default, all of the file. */
  readonly ranges?: Ranges;
  readonly slices?: TraceSlices;
  /** Bytes served: the size of the file for each complete response, and that of each range. */
  readonly bytes: number;
  /** The new files of indexes, in order of time. */
  readonly published?: readonly PublishedName[];
}

/** Gives each client a label, such as its country. Clients with equal labels use the same PoP. */
export type LabelOf = (client: string) => string | undefined;

/** Top-level domain of a client's name; undefined for an address. */
export const topLevelDomain: LabelOf = (client) =>
  /^[\d.]+$|:/.test(client) ? undefined : client.slice(client.lastIndexOf('.') + 1).toLowerCase();

/** Network of a client: the /24 of an IPv4 address, the /48 of an IPv6 address, or the whole name. */
function networkOf(client: string): string {
  if (/^\d+\.\d+\.\d+\.\d+$/.test(client)) return client.slice(0, client.lastIndexOf('.'));
  return client.includes(':') ? client.split(':').slice(0, 3).join(':') : client;
}

/** A player needs all of a playlist or a segment, but only the start of other audio and video. */
const isPlayedFile = (key: string): boolean =>
  isMediaKind(kindOfPath(key)) && !hasFileTrait(key, 'manifest') && !hasFileTrait(key, 'streamed');

/** Numbers texts in the order in which they first appear. */
class Numbering {
  readonly #numbers = new Map<string, number>();

  get size(): number {
    return this.#numbers.size;
  }

  get texts(): Iterable<string> {
    return this.#numbers.keys();
  }

  find(text: string): number | undefined {
    return this.#numbers.get(text);
  }

  numberOf(text: string): number {
    const known = this.find(text);
    if (known !== undefined) return known;
    const next = this.#numbers.size;
    this.#numbers.set(text, next);
    return next;
  }
}

/** Collects logged requests in little memory, and turns them into a trace. */
export class TraceBuilder {
  readonly #clients = new Numbering();
  readonly #resources = new Numbering();
  #at = new Float64Array(1024);
  #client = new Uint32Array(1024);
  #resource = new Uint32Array(1024);
  #referrer = new Int32Array(1024);
  #start = new Float64Array(1024);
  #bytes = new Float64Array(1024);
  #hasReferrers = false;
  #sizes = new Float64Array(1024);
  #length = 0;
  /** Number of ranges whose position the log does not tell. */
  unplaced = 0;

  get requests(): number {
    return this.#length;
  }

  /** The keys of the resources, in the order of their numbers. */
  get keys(): Iterable<string> {
    return this.#resources.texts;
  }

  add({ at, client, key, bytes, range, referrer }: LoggedRequest): void {
    const index = this.#length;
    if (index === this.#at.length) {
      this.#at = grown(this.#at, new Float64Array(2 * index));
      this.#client = grown(this.#client, new Uint32Array(2 * index));
      this.#resource = grown(this.#resource, new Uint32Array(2 * index));
      this.#referrer = grown(this.#referrer, new Int32Array(2 * index));
      this.#start = grown(this.#start, new Float64Array(2 * index));
      this.#bytes = grown(this.#bytes, new Float64Array(2 * index));
    }
    const resource = this.#resources.numberOf(key);
    if (resource === this.#sizes.length) this.#sizes = grown(this.#sizes, new Float64Array(2 * resource));
    this.#at[index] = at / 1000;
    this.#client[index] = this.#clients.numberOf(client);
    this.#resource[index] = resource;
    const page = referrer === undefined ? undefined : this.#resources.find(referrer);
    this.#referrer[index] = page ?? -1;
    this.#hasReferrers ||= page !== undefined;
    this.#start[index] = range ? (range.start ?? UNPLACED) : COMPLETE;
    this.#bytes[index] = bytes;
    if (this.#start[index] === UNPLACED) this.unplaced += 1;
    this.#sizes[resource] = Math.max(this.#sizes[resource] ?? 0, range ? (range.size ?? 0) : bytes);
    this.#length = index + 1;
  }

  /**
   * Sends each client to one of `pops` PoPs. Clients with equal labels stay together. Of the labels that `placed` lacks,
   * those with the most requests come first, each to the PoP with the least. Clients without a label are spread by a
   * hash of their network.
   */
  finish(pops: number, labelOf: LabelOf, placed: ReadonlyMap<string, number> = new Map()): Trace {
    const order = this.#orderOfTime();
    const at = sharedFloats(order.length);
    const client = new Uint32Array(new SharedArrayBuffer(4 * order.length));
    const resource = new Uint32Array(new SharedArrayBuffer(4 * order.length));
    const pop = new Uint16Array(new SharedArrayBuffer(2 * order.length));
    const popOfClient = this.#placeClients(pops, labelOf, placed);
    const networks = Uint32Array.from(this.#clients.texts, (name) => hash32(networkOf(name)));
    order.forEach((from, to) => {
      const number = this.#client[from] ?? 0;
      at[to] = this.#at[from] ?? 0;
      client[to] = networks[number] ?? 0;
      resource[to] = this.#resource[from] ?? 0;
      pop[to] = popOfClient[number] ?? 0;
    });
    const sizes = sharedFloats(this.#resources.size);
    sizes.set(this.#sizes.subarray(0, sizes.length));
    const kinds = Uint8Array.from(this.keys, kindOfPath);
    const isPlayed = Uint8Array.from(this.keys, (key) => Number(isPlayedFile(key)));
    const read = this.#read(order, sizes);
    const trace = {
      requests: order.length,
      at,
      client,
      resource,
      pop,
      pops,
      sizes,
      kinds,
      isPlayed,
      ...read,
    };
    if (!this.#hasReferrers) return trace;
    const referrer = new Int32Array(new SharedArrayBuffer(4 * order.length));
    order.forEach((from, to) => {
      referrer[to] = this.#referrer[from] ?? -1;
    });
    return { ...trace, referrer };
  }

  /** Returns what the requests have received, and completes the `sizes` of the files. */
  #read(
    order: Uint32Array,
    sizes: Float64Array,
  ): Required<Pick<Trace, 'ranges' | 'beginsWithRange' | 'bytes'>> {
    const logged = {
      at: this.#at,
      client: this.#client,
      file: this.#resource,
      start: this.#start,
      bytes: this.#bytes,
    };
    const ranges = placeRanges(logged, order, sizes);
    const beginsWithRange = new Uint8Array(sizes.length);
    let bytes = 0;
    for (let index = order.length - 1; index >= 0; index -= 1) {
      const from = order[index]!;
      const [file, isRange] = [this.#resource[from]!, this.#start[from] !== COMPLETE];
      beginsWithRange[file] = Number(isRange);
      bytes += isRange ? this.#bytes[from]! : sizes[file]!;
    }
    return { ranges, beginsWithRange, bytes };
  }

  /** Indices of the requests in order of time. Logs are written when a response ends, so they are nearly sorted. */
  #orderOfTime(): Uint32Array {
    const at = this.#at;
    const order = Uint32Array.from({ length: this.#length }, (_, index) => index);
    const isSorted = order.every((index) => index === 0 || (at[index - 1] ?? 0) <= (at[index] ?? 0));
    return isSorted ? order : order.sort((a, b) => (at[a] ?? 0) - (at[b] ?? 0) || a - b);
  }

  #placeClients(pops: number, labelOf: LabelOf, placed: ReadonlyMap<string, number>): Uint16Array {
    const requests = new Uint32Array(this.#clients.size);
    for (let i = 0; i < this.#length; i += 1) {
      const client = this.#client[i] ?? 0;
      requests[client] = (requests[client] ?? 0) + 1;
    }
    const labels = Array.from(this.#clients.texts, labelOf);
    const totals = new Map<string | undefined, number>();
    labels.forEach((label, client) => {
      totals.set(label, (totals.get(label) ?? 0) + (requests[client] ?? 0));
    });
    const load = new Array<number>(pops).fill((totals.get(undefined) ?? 0) / pops);
    const popOfLabel = new Map<string, number>();
    const placeOf = (label: string | undefined) => placed.get(label?.toLowerCase() ?? '');
    const rankOf = (label: string | undefined) => Number(placeOf(label) === undefined);
    for (const [label, total] of [...totals].sort((a, b) => rankOf(a[0]) - rankOf(b[0]) || b[1] - a[1])) {
      if (label === undefined) continue;
      const pop = placeOf(label) ?? load.indexOf(Math.min(...load));
      popOfLabel.set(label, pop);
      load[pop] = (load[pop] ?? 0) + total;
    }
    const popOf = (label: string | undefined) => (label === undefined ? undefined : popOfLabel.get(label));
    return Uint16Array.from(
      this.#clients.texts,
      (name, client) => popOf(labels[client]) ?? hash32(networkOf(name)) % pops,
    );
  }
}

function grown<T extends Float64Array | Uint32Array | Int32Array>(from: T, to: T): T {
  to.set(from);
  return to;
}
