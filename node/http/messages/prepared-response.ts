import { headText, JOINED_MAX } from './head-text.ts';

/** A complete response that is serialized once and sent many times. */
export class PreparedResponse {
  readonly status: number;
  /** `[name, value, …]` with lower-case names, including Date and Content-Length. */
  readonly fields: readonly string[];
  readonly body: Uint8Array | undefined;
  readonly #head: string;
  #headerBlock: Uint8Array | undefined;
  #persistence = '';
  #http1: readonly Uint8Array[] = [];

  /** Throws if a header name or value is invalid. */
  constructor(status: number, fields: readonly string[], body: Uint8Array | undefined) {
    this.status = status;
    this.fields = fields;
    this.body = body;
    this.#head = headText(status, fields, '');
  }

  /** Approximate memory of the serialized forms, bytes. */
  get size(): number {
    return 3 * this.#head.length + (this.body?.length ?? 0);
  }

  /** Returns the head for HTTP/2, which `encode` builds once. */
  headerBlock(encode: (fields: readonly string[], status: number) => Uint8Array): Uint8Array {
    this.#headerBlock ??= unpooled(encode(this.fields, this.status));
    return this.#headerBlock;
  }

  /** Returns the bytes for HTTP/1.1 with the given Connection header, in one piece unless the body is large. */
  http1(persistence: string): readonly Uint8Array[] {
    if (persistence === this.#persistence) return this.#http1;
    const { body } = this;
    const head = Buffer.from(`${this.#head}${persistence}\r\n`, 'latin1');
    this.#persistence = persistence;
    this.#http1 = body && body.length > JOINED_MAX ? [unpooled(head), body] : [unpooled(head, body)];
    return this.#http1;
  }
}

/** Copies bytes into a buffer of their own. A part of Node's pool would keep the whole pool in memory. */
function unpooled(head: Uint8Array, body?: Uint8Array): Buffer {
  const bytes = Buffer.allocUnsafeSlow(head.length + (body?.length ?? 0));
  bytes.set(head);
  if (body) bytes.set(body, head.length);
  return bytes;
}
