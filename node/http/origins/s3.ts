import { createHash, createHmac } from 'node:crypto';
import { STATUS_CODES } from 'node:http';
import { PresageError } from '../../../protocol/errors.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import type { Attempt, Send } from './attempt.ts';
import { discard, ownResponse, shortText } from './bodies.ts';
import type { OriginResponse } from './origin.ts';
import type { Secrets } from './secrets.ts';

/** Error codes of S3 that concern the credentials, and not the object. */
const REFUSAL =
  /<Code>(InvalidAccessKeyId|SignatureDoesNotMatch|ExpiredToken|InvalidToken|RequestTimeTooSkewed|AuthorizationHeaderMalformed|PermanentRedirect)<\/Code>/;
/** Headers with which a client could select something else than the object, at S3 or a compatible server. */
const OF_STORAGE = /^x-(?:amz|goog|minio)-/;

interface Deps {
  readonly secrets: Secrets;
  readonly clock: Clock;
  readonly send: Send;
}

/** Reads one object of a bucket, with AWS Signature Version 4 unless the bucket is public. Never lists the bucket. */
export async function fetchObject(
  attempt: Attempt,
  { region, secret }: { readonly region: string; readonly secret: string | undefined },
  { secrets, clock, send }: Deps,
): Promise<OriginResponse> {
  const path = objectPath(attempt.path);
  const signature = secret
    ? await sign({ ...attempt, path }, region, secrets.valueOf({ kind: 's3', secret }), clock.now())
    : [];
  const headers = [...attempt.headers.filter(([name]) => !OF_STORAGE.test(name)), ...signature];
  const response = await send({ ...attempt, path, headers });
  const { status } = response;
  if (isListing(response)) {
    discard(response);
    throw notAnObject();
  }
  if (status < 300 || status === 304 || firstOf(response.headers, 'location') !== undefined) {
    if (secret) secrets.accepted(secret);
    return response;
  }
  // An error of S3 quotes the access key, the session token and the name of the bucket.
  const [, refusal] = REFUSAL.exec(await shortText(response)) ?? [];
  if (refusal && secret) throw secrets.refused(secret, refusal);
  const kept = response.headers.filter(([name]) => ['date', 'content-range', 'retry-after'].includes(name));
  const text = `${STATUS_CODES[status] ?? status}\n`;
  return ownResponse(status, [...kept, ['content-type', 'text/plain']], text, response.receivedAt);
}

/** Returns a path without its query, and encoded as S3 does when it checks a signature. */
function objectPath(target: string): string {
  const [path = ''] = target.split('?', 1);
  // S3 reads an encoded slash as a slash, which the rules for paths do not.
  if (path.endsWith('/') || /%2f/i.test(path)) throw notAnObject();
  return path.replace(/%[0-9a-f]{2}|[^\w.~/-]/gi, (found) => {
    const code = found.length === 1 ? found.charCodeAt(0) : Number.parseInt(found.slice(1), 16);
    const char = String.fromCharCode(code);
    return /[\w.~-]/.test(char) ? char : `%${code.toString(16).toUpperCase().padStart(2, '0')}`;
  });
}

/** If the URL of the origin names no bucket, `/BUCKET` lists one. Unlike an object, a list has no validator. */
const isListing = ({ status, headers }: OriginResponse): boolean =>
  status === 200 &&
  /^(?:application|text)\/xml/.test(firstOf(headers, 'content-type') ?? '') &&
  !headers.some(([name]) => name === 'etag' || name === 'last-modified');

const notAnObject = () => new PresageError('HTTP_FORBIDDEN', 'the URL names no object of the bucket');

/** Returns the headers of the signature. `now` is real Unix ms. */
async function sign(
  { method, host, path }: Attempt,
  region: string,
  secret: string,
  now: number,
): Promise<Fields> {
  const { SignatureV4 } = await import('@smithy/signature-v4');
  const [accessKeyId = '', secretAccessKey = '', ...token] = secret.split(':');
  const credentials = {
    accessKeyId,
    secretAccessKey,
    ...(token.length > 0 && { sessionToken: token.join(':') }),
  };
  const signer = new SignatureV4({
    service: 's3',
    region,
    credentials,
    sha256: Sha256,
    uriEscapePath: false,
  });
  const request = { method, protocol: 'https:', hostname: host, path, headers: { host } };
  const { headers } = await signer.sign(request, { signingDate: new Date(now) });
  return Object.entries(headers).filter(([name]) => name !== 'host');
}

/** SHA-256 of `node:crypto`, or its HMAC, in the form that the signer takes. */
class Sha256 {
  readonly #state: Pick<ReturnType<typeof createHmac>, 'digest'> & { update(data: Uint8Array): unknown };

  constructor(key?: string | ArrayBuffer | ArrayBufferView) {
    this.#state = key === undefined ? createHash('sha256') : createHmac('sha256', key as string | Uint8Array);
  }

  update(data: Uint8Array): void {
    this.#state.update(data);
  }

  async digest(): Promise<Uint8Array> {
    return this.#state.digest();
  }
}
