import sodium from 'sodium-native';

/** How old a server cookie may be, and how far in the future, in seconds (RFC 9018 §4.3). */
const COOKIE_LIFETIME_SECONDS = 3600;
const COOKIE_AHEAD_SECONDS = 300;
/** Size of the client cookie (8) plus our server cookie (16). */
export const COOKIE_BYTES = 24;

/**
 * DNS cookies (RFC 7873) in the interoperable form of RFC 9018: version, time and SipHash-2-4 of client cookie,
 * version, time and client address. Servers that share the secret accept each other's.
 */
export class Cookies {
  readonly #key: Buffer;
  /** Hash input, bytes: client cookie 8, version 1, reserved 3, time 4, address 4 or 16. */
  readonly #input = Buffer.alloc(32);
  readonly #output = Buffer.alloc(sodium.crypto_shorthash_BYTES);

  /** `secret` is 16 bytes. */
  constructor(secret: Uint8Array) {
    this.#key = Buffer.from(secret.subarray(0, sodium.crypto_shorthash_KEYBYTES));
  }

  /** Whether the cookie at `at` (client and server part, `length` bytes) is one of ours for this client. */
  valid(bytes: Uint8Array, at: number, length: number, client: Uint8Array, nowSeconds: number): boolean {
    if (length !== COOKIE_BYTES || bytes[at + 8] !== 1) return false;
    this.#input.set(bytes.subarray(at, at + 16));
    const age = (nowSeconds - this.#input.readUInt32BE(12)) | 0;
    if (age > COOKIE_LIFETIME_SECONDS || age < -COOKIE_AHEAD_SECONDS) return false;
    return this.#hash(client).equals(bytes.subarray(at + 16, at + COOKIE_BYTES));
  }

  /** Copies the client cookie at `bytes[from]` to `out[to]` and appends a new server cookie. */
  write(
    out: Uint8Array,
    to: number,
    bytes: Uint8Array,
    from: number,
    client: Uint8Array,
    nowSeconds: number,
  ): void {
    for (let i = 0; i < 8; i += 1) this.#input[i] = bytes[from + i]!;
    this.#input[8] = 1;
    this.#input[9] = this.#input[10] = this.#input[11] = 0;
    this.#input.writeUInt32BE(nowSeconds >>> 0, 12);
    this.#input.copy(out, to, 0, 16);
    out.set(this.#hash(client), to + 16);
  }

  /** The result is valid until the next call. */
  #hash(client: Uint8Array): Buffer {
    this.#input.set(client, 16);
    sodium.crypto_shorthash(this.#output, this.#input.subarray(0, 16 + client.length), this.#key);
    return this.#output;
  }
}
