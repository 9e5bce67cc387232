import { queryOf } from '../../../protocol/sites/actions.ts';
import { isCredential, type Target } from '../../../protocol/sites/key.ts';
import { NARROWING } from './request-fields.ts';

/** Query parameters that belong to a signature, and do not select what the origin sends. */
const OF_SIGNATURE =
  /^(?:x-(?:amz|goog|oss)-(?:algorithm|date|expires|signedheaders|content-sha256|checksum-mode)|x-id|awsaccesskeyid|googleaccessid|expires?|exp|md5|s[eprtvi]|s[ip]p|spr|sk(?:oid|tid|[tesv]))$/;
/** Request headers that a client of S3 sends with each signature. */
export const SIGNING_FIELDS = /^x-amz-(?:date|content-sha256|security-token|user-agent)$/;

/** Returns the parameters of a target's query, with their names in lower case. */
const parametersOf = (target: string): Map<string, string> =>
  new Map([...new URLSearchParams(queryOf(target))].map(([name, value]) => [name.toLowerCase(), value]));

/** Whether all parameters that the key of a target lacks belong to a signature. */
export function dropsOnlySignature({ verbatim, spelled }: Target): boolean {
  const kept = new Set(queryOf(spelled).split('&'));
  const dropped = queryOf(verbatim)
    .split('&')
    .filter((parameter) => !kept.has(parameter));
  return [...parametersOf(`?${dropped.join('&')}`).keys()].every(
    (name) => isCredential(name) || OF_SIGNATURE.test(name),
  );
}

/** Whether a signature covers the range or a condition of a request, so that the origin refuses it without them. */
export function signsNarrowing(target: string, authorization = ''): boolean {
  const [, listed] = /SignedHeaders=([^,\s]*)/.exec(authorization) ?? [];
  const names = listed ?? parametersOf(target).get('x-amz-signedheaders') ?? '';
  return names.split(';').some((name) => NARROWING.has(name));
}

/** Whether a URL is presigned for S3, Google Cloud Storage, CloudFront or Azure. */
export function isPresigned(target: string): boolean {
  const parameters = parametersOf(target);
  const forms = [
    ['x-amz-signature'],
    ['x-goog-signature'],
    ['signature', 'expires'],
    ['key-pair-id'],
    ['sig', 'sv'],
  ];
  return forms.some((names) => names.every((name) => parameters.has(name)));
}

/** Returns when a signed URL or a JSON Web Token expires, Unix ms, or infinity if neither has an expiry. */
export function expiryOf(target: string, authorization = ''): number {
  const parameters = parametersOf(target);
  const signedUntil = (vendor: string) => {
    const date = parameters.get(`x-${vendor}-date`)?.replace(/^(....)(..)(..T..)(..)/, '$1-$2-$3:$4:');
    return Date.parse(date ?? '') + 1000 * Number(parameters.get(`x-${vendor}-expires`));
  };
  const claims = Buffer.from(authorization.split('.')[1] ?? '', 'base64url').toString();
  const times = [
    signedUntil('amz'),
    signedUntil('goog'),
    1000 * Number(parameters.get('expires') ?? parameters.get('exp')),
    Date.parse(parameters.get('se') ?? ''),
    1000 * Number(/"exp"\s*:\s*(\d+)/.exec(claims)?.[1]),
  ];
  return Math.min(...times.filter((time) => !Number.isNaN(time)));
}
