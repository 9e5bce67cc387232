import { createHash } from 'node:crypto';
import { brotliDecompressSync, gunzipSync, inflateSync, zstdDecompressSync } from 'node:zlib';

export interface Message {
  /** By names in lower case. Repeated lines are joined with a line break. */
  readonly headers: Readonly<Record<string, string>>;
  /** When the head was complete, on the clock of `performance`. */
  readonly at: number;
  /** Hash of the body without its content coding. Absent until the body is complete. */
  digest?: string;
}

export interface SeenResponse extends Message {
  readonly status: number;
}

export interface SeenRequest extends Message {
  readonly method: string;
  readonly target: string;
  response?: SeenResponse;
}

const DECODERS: Readonly<Record<string, (body: Buffer) => Buffer>> = {
  gzip: gunzipSync,
  br: brotliDecompressSync,
  deflate: inflateSync,
  zstd: zstdDecompressSync,
};

/** Is resumed with the next bytes, or with null at the end of the stream. */
type Reading<T> = Generator<void, T, Buffer | null>;

/** One direction of a connection. */
class Stream {
  #rest: Buffer = Buffer.alloc(0);

  *#until(separator: string): Reading<string> {
    while (!this.#rest.includes(separator)) this.#rest = Buffer.concat([this.#rest, (yield) ?? Buffer.of()]);
    const end = this.#rest.indexOf(separator);
    const text = this.#rest.toString('latin1', 0, end);
    this.#rest = this.#rest.subarray(end + separator.length);
    return text;
  }

  /** A length of Infinity reads to the end of the stream. */
  *#take(length: number, use: (bytes: Buffer) => void): Reading<void> {
    for (let left = length; ;) {
      const part = this.#rest.subarray(0, left);
      this.#rest = this.#rest.subarray(part.length);
      use(part);
      left -= part.length;
      if (left === 0) return;
      const next = yield;
      if (next) this.#rest = next;
      else if (left === Infinity) return;
    }
  }

  *head(): Reading<Message & { words: string[] }> {
    const [first = '', ...lines] = (yield* this.#until('\r\n\r\n')).split('\r\n');
    const headers: Record<string, string> = {};
    for (const line of lines) {
      const name = line.slice(0, line.indexOf(':')).toLowerCase();
      const value = line.slice(name.length + 1).trim();
      headers[name] = name in headers ? `${headers[name]}\n${value}` : value;
    }
    return { words: first.split(' '), headers, at: performance.now() };
  }

  /** Returns the digest of a body. `unstated` is its length if the headers state none. */
  *body(headers: Message['headers'], unstated: number): Reading<string> {
    const decode = decoderOf(headers);
    const [hash, encoded] = [createHash('sha1'), [] as Buffer[]];
    const use = (bytes: Buffer) => void (decode ? encoded.push(bytes) : hash.update(bytes));
    if (headers['transfer-encoding'] === undefined)
      yield* this.#take(Number(headers['content-length'] ?? unstated), use);
    else {
      while (true) {
        const size = Number.parseInt(yield* this.#until('\r\n'), 16);
        if (!size) break;
        yield* this.#take(size, use);
        yield* this.#until('\r\n');
      }
      while ((yield* this.#until('\r\n')) !== '');
    }
    const whole = Buffer.concat(encoded);
    try {
      hash.update(decode?.(whole) ?? whole);
    } catch {
      // WordPress calls a stream without the header of zlib `deflate`.
      hash.update(whole);
    }
    return hash.digest('hex');
  }
}

/** Reads a copy of the bytes of an HTTP/1.1 connection, until it is upgraded. */
export class Tap {
  readonly #unanswered: SeenRequest[] = [];
  readonly #requests: Reading<void>;
  readonly #responses = this.#readResponses();

  constructor(onRequest: (request: SeenRequest) => void) {
    this.#requests = this.#readRequests(onRequest);
    this.#requests.next();
    this.#responses.next();
  }

  fromClient(bytes: Buffer): void {
    this.#requests.next(bytes);
  }

  /** Null is the end of the stream. */
  fromServer(bytes: Buffer | null): void {
    this.#responses.next(bytes);
  }

  *#readRequests(onRequest: (request: SeenRequest) => void): Reading<void> {
    for (const stream = new Stream(); ;) {
      const { words, ...head } = yield* stream.head();
      const request: SeenRequest = { method: words[0] ?? '', target: words[1] ?? '', ...head };
      this.#unanswered.push(request);
      onRequest(request);
      request.digest = yield* stream.body(head.headers, 0);
    }
  }

  *#readResponses(): Reading<void> {
    for (const stream = new Stream(); ;) {
      const { words, ...head } = yield* stream.head();
      const response: SeenResponse = { status: Number(words[1]), ...head };
      if (response.status < 200 && response.status !== 101) continue;
      const request = this.#unanswered.shift();
      if (request) request.response = response;
      if (response.status === 101) return void this.#requests.return();
      const isEmpty = request?.method === 'HEAD' || response.status === 204 || response.status === 304;
      response.digest = yield* isEmpty ? stream.body({}, 0) : stream.body(head.headers, Infinity);
    }
  }
}

/** Returns the function that removes from a body what each server may choose for itself. */
function decoderOf(headers: Message['headers']): ((body: Buffer) => Buffer) | undefined {
  const boundary = /^multipart\/byteranges; boundary=(.+)/.exec(headers['content-type'] ?? '')?.[1];
  // A range of an encoded body cannot be decoded.
  if (!boundary) return headers['content-range'] ? undefined : DECODERS[headers['content-encoding'] ?? ''];
  return (body) => {
    const parts = body.toString('latin1').split(`--${boundary}`);
    const plain = parts.map((part) => part.replace(/^.*?\r\n\r\n/s, (head) => head.toLowerCase()));
    return Buffer.from(plain.join(''), 'latin1');
  };
}
