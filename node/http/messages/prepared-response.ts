import { headText } from './head-text.ts';

/** A complete response that is serialized once and sent many times. */
export class PreparedResponse {
  readonly status: number;
  /** `[name, value, …]` with lower-case names, including Date and Content-Length. */
  readonly fields: readonly string[];
  readonly body: Uint8Array | undefined;
  readonly #head: string;
  #headerBlock: Uint8Array | undefined;
  #persistence = '';
  #http1 = '';

  /** Throws if a header name or value is invalid. */
  constructor(status: number, fields: readonly string[], body: Uint8Array | undefined) {
    this.status = status;
    this.fields = fields;
    this.body = body;
    this.#head = headText(status, fields, '');
  }

  /** Approximate memory of the serialized heads, bytes. */
  get size(): number {
    return 3 * this.#head.length;
  }

  /** Returns the head for HTTP/2, which `encode` builds once. */
  headerBlock(encode: (fields: readonly string[], status: number) => Uint8Array): Uint8Array {
    // Copy the block, because a slice of Node's buffer pool would keep the whole pool in memory.
    this.#headerBlock ??= new Uint8Array(encode(this.fields, this.status));
    return this.#headerBlock;
  }

  /** Returns the head for HTTP/1.1 with the given Connection header. */
  http1(persistence: string): string {
    if (persistence !== this.#persistence) this.#http1 = `${this.#head}${persistence}\r\n`;
    this.#persistence = persistence;
    return this.#http1;
  }
}
