import { createHmac, createPublicKey, hash, type KeyObject, sign } from 'node:crypto';
import { once } from 'node:events';
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import { coded, PresageError } from '../../../../protocol/core/errors.ts';
import { type OutgoingProxy, requestTo } from '../../../platform/outgoing-proxy.ts';
import { VERSION } from '../../../platform/version.ts';
import { ORDER_URL_MAX } from '../holding-table.ts';

const REQUEST_MS = 30_000;
const BODY_BYTES_MAX = 256 * 1024;
/** An authority may reject any nonce, and sends a new one with the error (RFC 8555 §6.5). */
const NONCE_ATTEMPTS = 10;
/** Pauses before the repetitions of a failed request, and the longest that the authority can demand, real ms. */
const PAUSES_MS = [200, 500, 1_500];
const PAUSE_MAX_MS = 10_000;
const PROBLEM_PREFIX = 'urn:ietf:params:acme:error:';

export const httpsUrl = v.pipe(
  v.string(),
  v.check((url) => URL.parse(url)?.protocol === 'https:', 'expected an https URL'),
);
const simpleProblem = { type: v.optional(v.string(), ''), detail: v.optional(v.string(), '') };
/** An error of the authority (RFC 8555 §6.7). */
export const problemSchema = v.object({
  ...simpleProblem,
  subproblems: v.optional(v.array(v.object(simpleProblem)), []),
});
const directorySchema = v.object({
  newNonce: httpsUrl,
  newAccount: httpsUrl,
  newOrder: httpsUrl,
  revokeCert: httpsUrl,
  renewalInfo: v.optional(httpsUrl),
  meta: v.fallback(v.object({ externalAccountRequired: v.boolean() }), { externalAccountRequired: false }),
});
export type AcmeDirectory = v.InferOutput<typeof directorySchema>;

export interface AcmeResponse {
  readonly url: string;
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: string;
}

/** An ECDSA P-256 key. Without `account`, its URL, requests contain the public key. */
export interface Signer {
  readonly key: KeyObject;
  readonly account?: string;
}

/** What cancels the requests to an authority, and the way that they take. */
export interface Way {
  readonly signal: AbortSignal;
  readonly proxy?: OutgoingProxy | undefined;
}

/** The requests of one task to a certificate authority (RFC 8555 §6). Methods throw `ACME_*` or `CANCELLED`. */
export class AcmeSession {
  readonly directory: AcmeDirectory;
  readonly #way: Way;
  #nonce: string | undefined;

  private constructor(directory: AcmeDirectory, way: Way) {
    this.directory = directory;
    this.#way = way;
  }

  static async open(url: string, way: Way): Promise<AcmeSession> {
    const response = await repeating(way.signal, async () => successful(await send('GET', url, way)));
    return new AcmeSession(parsed(response, directorySchema), way);
  }

  async get(url: string): Promise<AcmeResponse> {
    return successful(await send('GET', url, this.#way));
  }

  /** Sends a signed request. Without a payload, it reads the resource (POST-as-GET). */
  post(url: string, signer: Signer, payload?: object): Promise<AcmeResponse> {
    return repeating(this.#way.signal, () => this.postOnce(url, signer, payload));
  }

  /** Like `post`, for a request that the authority refuses if it has arrived before. */
  async postOnce(url: string, signer: Signer, payload?: object): Promise<AcmeResponse> {
    for (let attempt = 1; ; attempt++) {
      const nonce =
        this.#nonce ?? nonceOf(successful(await send('HEAD', this.directory.newNonce, this.#way)));
      this.#nonce = undefined;
      const response = await send('POST', url, this.#way, signed(signer, { url, nonce }, payload));
      this.#nonce = nonceOf(response);
      try {
        return successful(response);
      } catch (error) {
        if (problemType(error) !== 'badNonce' || attempt === NONCE_ATTEMPTS) throw error;
      }
    }
  }
}

/** Whether an error may be transient. The server that responds may not know a new resource yet. */
export function isPassing(error: unknown): boolean {
  const { code, data } = coded(error);
  return code === 'ACME_UNREACHABLE' || data.status === 404 || data.status === 503;
}

/** Repeats a step a few times while its error `isPassing`. */
export async function repeating<T>(signal: AbortSignal, step: () => Promise<T>): Promise<T> {
  for (const pauseMs of PAUSES_MS) {
    try {
      return await step();
    } catch (error) {
      const delayMs = Math.max(pauseMs, Number(coded(error).data.retryAfterMs ?? 0));
      if (!isPassing(error) || delayMs > PAUSE_MAX_MS) throw error;
      // Ignore an abort here, because the next request throws it.
      await sleep(delayMs, undefined, { signal }).catch(() => undefined);
    }
  }
  return step();
}

/** Returns the type of the authority's error without its prefix, such as `badNonce`. */
export const problemType = (error: unknown): unknown => coded(error).data.type;

export const describeProblem = ({ type, detail, subproblems }: v.InferOutput<typeof problemSchema>): string =>
  [detail || type, ...subproblems.map((one) => one.detail)].join('; ').slice(0, 1000);

/** Returns the JSON body of a response. */
export function parsed<S extends v.GenericSchema>({ url, body }: AcmeResponse, schema: S): v.InferOutput<S> {
  const result = v.safeParse(v.pipe(v.string(), v.parseJson(), schema), body, { abortEarly: true });
  if (result.success) return result.output;
  const part = v.getDotPath(result.issues[0]) ?? 'body';
  throw notAcme(url, `its ${part} is invalid`);
}

const notAcme = (url: string, reason: string): PresageError =>
  new PresageError('ACME_UNREACHABLE', `the response of ${url} is not ACME, because ${reason}`);

/** Returns the delay that `Retry-After` states, as seconds or as a date. */
export function retryAfterMs({ headers: { 'retry-after': value = '' } }: AcmeResponse): number | undefined {
  const delayMs = /^\d+$/.test(value) ? 1000 * Number(value) : Date.parse(value) - Date.now();
  return Number.isFinite(delayMs) ? Math.max(0, delayMs) : undefined;
}

/** The members are in the order that a thumbprint needs (RFC 7638). */
function publicJwk(key: KeyObject): object {
  const { crv, kty, x, y } = createPublicKey(key).export({ format: 'jwk' });
  return { crv, kty, x, y };
}

export const thumbprint = (key: KeyObject): string =>
  hash('sha256', JSON.stringify(publicJwk(key)), 'base64url');

const encoded = (value: object): string => Buffer.from(JSON.stringify(value)).toString('base64url');

/** Returns a JSON Web Signature (RFC 7515 §7.2.2). */
function signed({ key, account }: Signer, fields: object, content: object | undefined): string {
  const header = encoded({
    alg: 'ES256',
    ...fields,
    ...(account ? { kid: account } : { jwk: publicJwk(key) }),
  });
  const payload = content ? encoded(content) : '';
  const signature = sign('sha256', Buffer.from(`${header}.${payload}`), { key, dsaEncoding: 'ieee-p1363' });
  return JSON.stringify({ protected: header, payload, signature: signature.toString('base64url') });
}

/** Signs the key of a new account with `KEY_ID:HMAC_KEY` of an external one (RFC 8555 §7.3.4). */
export function accountBinding(key: KeyObject, url: string, external: string): object {
  const colon = external.lastIndexOf(':');
  const header = encoded({ alg: 'HS256', kid: external.slice(0, colon), url });
  const payload = encoded(publicJwk(key));
  const mac = createHmac('sha256', Buffer.from(external.slice(colon + 1), 'base64url'));
  return { protected: header, payload, signature: mac.update(`${header}.${payload}`).digest('base64url') };
}

const nonceOf = ({ headers }: AcmeResponse): string | undefined => headers['replay-nonce']?.toString();

function successful(response: AcmeResponse): AcmeResponse {
  const { url, status, body } = response;
  if (status >= 200 && status < 300) return response;
  const result = v.safeParse(v.pipe(v.string(), v.parseJson(), problemSchema), body);
  const problem = result.success && result.output.type.startsWith(PROBLEM_PREFIX) ? result.output : undefined;
  const data = {
    status,
    type: problem?.type.slice(PROBLEM_PREFIX.length),
    retryAfterMs: retryAfterMs(response),
  };
  const message = problem ? describeProblem(problem) : `${url} responds with status ${status}`;
  if (data.type === 'rateLimited' || status === 429)
    throw new PresageError('ACME_RATE_LIMITED', message, data);
  throw new PresageError(problem && status < 500 ? 'ACME_REFUSED' : 'ACME_UNREACHABLE', message, data);
}

async function send(
  method: string,
  url: string,
  { signal: closing, proxy }: Way,
  body?: string,
): Promise<AcmeResponse> {
  const timeout = AbortSignal.timeout(REQUEST_MS);
  const headers = {
    'user-agent': `Presage/${VERSION}`,
    ...(body !== undefined && { 'content-type': 'application/jose+json' }),
  };
  try {
    const sent = requestTo(
      new URL(url),
      { method, headers, signal: AbortSignal.any([closing, timeout]) },
      proxy,
    );
    // After the head, errors also end the response. Without a listener, they would end the process.
    sent.on('error', () => undefined).end(body);
    const [response] = (await once(sent, 'response')) as [IncomingMessage];
    let text = '';
    for await (const chunk of response.setEncoding('utf8')) {
      text += chunk;
      if (text.length > BODY_BYTES_MAX) throw new Error(`more than ${BODY_BYTES_MAX} bytes`);
    }
    return { url, status: response.statusCode ?? 0, headers: response.headers, body: text };
  } catch (error) {
    if (closing.aborted) throw new PresageError('CANCELLED');
    const { message, code } = error as NodeJS.ErrnoException;
    const reason = timeout.aborted ? `no response within ${REQUEST_MS / 1000} s` : message || code;
    throw new PresageError('ACME_UNREACHABLE', `${url} fails with ${reason}`);
  }
}

export function locationOf({ url, headers: { location } }: AcmeResponse): string {
  if (v.is(httpsUrl, location) && Buffer.byteLength(location) <= ORDER_URL_MAX) return location;
  throw notAcme(url, 'it has no Location');
}
