import { STATUS_CODES } from 'node:http';
import { firstOf } from '../semantics/fields.ts';
import { ownResponse } from './bodies.ts';
import type { OriginResponse } from './origin.ts';

/** Error codes of AWS, R2, Google and MinIO that concern the credentials, and not the object. */
const OF_CREDENTIALS = new Set([
  'AuthorizationHeaderMalformed',
  'ExpiredToken',
  'InvalidAccessKeyId',
  'InvalidSecurity',
  'InvalidToken',
  'InvalidTokenId',
  'SignatureDoesNotMatch',
  'TokenRefreshRequired',
  'Unauthorized',
]);
const OF_CLOCK = new Set(['RequestTimeTooSkewed', 'ExpiredRequest']);
const OF_REGION = new Set([
  'PermanentRedirect',
  'IllegalLocationConstraintException',
  'InvalidRegion',
  'InvalidRegionName',
]);
const KEPT = /^(?:date|content-range|retry-after|vary|access-control-.*)$/;

/** Why a bucket refuses all requests of this PoP. It quotes only known codes and the name of a region. */
export interface S3Refusal {
  readonly cause: 'credentials' | 'clock' | 'region';
  readonly reason: string;
  readonly remedy?: string;
}

/** Reads the error document of a request that was meant for `region`. */
export function refusalIn(
  { status, headers }: Pick<OriginResponse, 'status' | 'headers'>,
  xml: string,
  region: string,
): S3Refusal | undefined {
  const [, code = ''] = /<Code>(\w{1,64})<\/Code>/.exec(xml) ?? [];
  const [, actual] =
    /^([\w-]{1,32})$/.exec(firstOf(headers, 'x-amz-bucket-region') ?? '') ??
    /(?:<Region>|expecting (?:'|&apos;|&#39;))([\w-]{1,32})[<'&]/.exec(xml) ??
    [];
  const isElsewhere = code === 'AuthorizationHeaderMalformed' && actual !== undefined && actual !== region;
  if (status === 301 || OF_REGION.has(code) || isElsewhere) {
    const reason = `the bucket is in ${actual ? `the region ${actual}` : 'another region'}`;
    return { cause: 'region', reason, remedy: 'name that region in `origin` and `originAuth.region`' };
  }
  if (OF_CLOCK.has(code))
    return { cause: 'clock', reason: code, remedy: 'synchronize the clock of this PoP with NTP' };
  if (OF_CREDENTIALS.has(code)) return { cause: 'credentials', reason: code };
  return status === 401 ? { cause: 'credentials', reason: 'status 401' } : undefined;
}

/** Replaces an error document, which quotes the access key, the session token and the name of the bucket. */
export function withoutDocument({ status, headers, receivedAt }: OriginResponse): OriginResponse {
  const kept = headers.filter(([name]) => KEPT.test(name));
  return ownResponse(
    status,
    [...kept, ['content-type', 'text/plain']],
    `${STATUS_CODES[status] ?? status}\n`,
    receivedAt,
  );
}
