import { TokenBucket } from '../../../protocol/core/token-bucket.ts';
import { Composer, type ComposerDeps } from '../answers/composer.ts';
import { DROP, FAMILY_V4, HEADER_BYTES, Query, RCODE } from '../answers/query.ts';
import { ResponseWriter } from '../answers/response-writer.ts';
import { COOKIE_BYTES, type Cookies } from './cookie.ts';
import type { RateLimit } from './rate-limit.ts';

export type Transport = 'udp' | 'tcp';

/** Returns the response to a packet, or undefined to drop it. `client` is an address of 4 or 16 bytes. */
export type Respond = (bytes: Uint8Array, client: Uint8Array, transport: Transport) => Uint8Array | undefined;

/** Maximum size of a UDP response, chosen to avoid IP fragmentation (DNS Flag Day 2020). */
const MAX_UDP_BYTES = 1232;

export interface ResponderOptions {
  /** Server identifier, sent on request (RFC 5001). */
  readonly nsid?: string | undefined;
  /** Idle timeout, ms, sent to TCP clients on request (RFC 7828). */
  readonly tcpIdleMs: number;
}

export interface ResponderDeps extends ComposerDeps {
  readonly cookies: Cookies | undefined;
  readonly rateLimit: RateLimit | undefined;
  /** Unix ms. */
  readonly now: () => number;
}

/**
 * Limit on new signatures for clients whose address may be spoofed. A signature takes about 70 µs, so a flood of new
 * names uses a seventh of a core. Beyond the limit, real clients retry over TCP or with a cookie.
 */
const SIGNATURES_PER_SECOND = 2_000;

/**
 * Responds to one packet at a time and allocates almost nothing: records are copied from prepared wire forms. The
 * question is echoed byte for byte, because resolvers randomize its case to detect spoofing.
 */
export class Responder {
  /** Counts of events. The server reads and resets them. */
  readonly tally = { malformed: 0, limited: 0, truncated: 0 };
  readonly #options: ResponderOptions;
  readonly #deps: ResponderDeps;
  readonly #query = new Query();
  readonly #response = new ResponseWriter();
  readonly #composer: Composer;
  /** Budget for new signatures. Trusted clients may overdraw it. */
  readonly #budget = new TokenBucket({ perSecond: SIGNATURES_PER_SECOND, burst: SIGNATURES_PER_SECOND }, 0);
  readonly #nsid: Uint8Array | undefined;

  constructor(options: ResponderOptions, deps: ResponderDeps) {
    this.#options = options;
    this.#deps = deps;
    this.#composer = new Composer(this.#response, deps);
    this.#nsid = options.nsid ? Buffer.from(options.nsid, 'utf8').subarray(0, 128) : undefined;
  }

  /** Response code of the last response. */
  get rcode(): number {
    return this.#response.rcode;
  }

  /** Site of the last response; empty if its name belongs to none. */
  get site(): string {
    return this.#composer.site ?? '';
  }

  /** Returns the response to a packet from `client` (4 or 16 bytes), or undefined to drop it. Accepts any input. */
  respond(bytes: Uint8Array, client: Uint8Array, transport: Transport): Uint8Array | undefined {
    const query = this.#query;
    const parsed = query.parse(bytes);
    if (parsed === DROP) {
      this.tally.malformed += 1;
      return undefined;
    }
    if (parsed === RCODE.FORMERR) this.tally.malformed += 1;
    const nowMs = this.#deps.now();
    const limit = transport === 'tcp' ? 0xffff : Math.min(query.udpSize, MAX_UDP_BYTES);
    const response = this.#response;
    response.begin(query, limit, this.#optBytes(transport));
    this.#composer.reset();
    let trusted = transport === 'tcp';
    if (parsed === RCODE.NOERROR) {
      const { cookies } = this.#deps;
      if (cookies && query.cookieLength > 0) {
        trusted ||= cookies.valid(
          bytes,
          query.cookieAt,
          query.cookieLength,
          client,
          Math.floor(nowMs / 1000),
        );
      }
      if (query.questionEnd > HEADER_BYTES) this.#composer.compose(query, client, nowMs, 'no');
    } else response.rcode = parsed;
    // Signing is expensive, so a response is composed again with signatures only if it passes the rate limit.
    let sign = parsed === RCODE.NOERROR && query.dnssecOk && this.#composer.signable;
    if (!trusted && this.#deps.rateLimit) {
      const verdict = this.#deps.rateLimit.check(client, response.rcode !== RCODE.NOERROR, nowMs);
      if (verdict !== 'send') {
        this.tally.limited += 1;
        if (verdict === 'drop') return undefined;
        response.truncated = true;
        sign = false;
        // The identifier would make the response much larger than the query.
        query.nsid = false;
      }
    }
    if (sign) {
      response.restart();
      const left = this.#budget.available(nowMs);
      this.#composer.compose(query, client, nowMs, trusted || left > 0 ? 'yes' : 'cached');
      // Cap the debt, so that untrusted clients wait at most one second for new signatures.
      this.#budget.spend(nowMs, Math.min(this.#composer.signatures, left + SIGNATURES_PER_SECOND));
    }
    if (response.truncated) {
      this.tally.truncated += 1;
      response.empty();
    }
    if (query.edns) this.#writeOpt(client, nowMs, parsed === RCODE.NOERROR, transport);
    return response.finish(query);
  }

  #optBytes(transport: Transport): number {
    const query = this.#query;
    if (!query.edns) return 0;
    let length = 11;
    if (query.hasSubnet) length += 8 + ((query.subnetSource + 7) >> 3);
    if (query.cookieLength > 0 && this.#deps.cookies) length += 4 + COOKIE_BYTES;
    if (query.nsid && this.#nsid) length += 4 + this.#nsid.length;
    if (query.keepalive && transport === 'tcp') length += 6;
    return length;
  }

  /** Writes the OPT record (RFC 6891 §6) and, if `withOptions` is true, the options that the client requested. */
  #writeOpt(client: Uint8Array, nowMs: number, withOptions: boolean, transport: Transport): void {
    const query = this.#query;
    const response = this.#response;
    response.optStart(MAX_UDP_BYTES, query.dnssecOk);
    if (withOptions) {
      if (query.hasSubnet) {
        const address = query.subnetFamily === FAMILY_V4 ? query.subnetV4 : query.subnetV6;
        response.optSubnet(query.subnetFamily, query.subnetSource, this.#composer.scope, address);
      }
      const { cookies } = this.#deps;
      if (cookies && query.cookieLength > 0) {
        const at = response.option(10, COOKIE_BYTES);
        cookies.write(response.out, at, query.bytes, query.cookieAt, client, Math.floor(nowMs / 1000));
      }
      if (query.nsid && this.#nsid) response.out.set(this.#nsid, response.option(3, this.#nsid.length));
      if (query.keepalive && transport === 'tcp') {
        // In units of 100 ms.
        const units = Math.min(0xffff, Math.floor(this.#options.tcpIdleMs / 100));
        const at = response.option(11, 2);
        response.out[at] = units >> 8;
        response.out[at + 1] = units & 255;
      }
    }
    response.optEnd();
  }
}
