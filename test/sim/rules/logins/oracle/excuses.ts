/** States the facts by which `test/sim/exceptions.ts` decides on a response that the origin would not have sent. */
import { representationOf } from '../application.ts';
import type { Arrival } from '../record.ts';
import { writesOf } from '../state.ts';
import { type Case, SLACK_MS } from './case.ts';
import { says, staleMs, statedSeconds, varyOf } from './sharing.ts';

/** Whether the response to another request may reach this client. */
export function isForEverybody(
  { exceptions, recording, page, request, endedAt }: Case,
  source: Arrival,
): boolean {
  const { headers } = source.whole;
  const { lifetime, authorize, key, stripCookies } = page.rule;
  const staleness = staleMs(source, 'while-revalidate') + staleMs(source, 'if-error');
  const responseWith = (name: string, value: string | undefined) => {
    const { [name]: _, ...others } = request.headers;
    const headers = value === undefined ? others : { ...others, [name]: value };
    return representationOf(recording, page, { ...request, headers }, endedAt);
  };
  const isChangedBy = (name: string) =>
    responseWith(name, source.request.headers[name]).stamp !==
    responseWith(name, request.headers[name]).stamp;
  const isFile =
    page.path.endsWith('.zip') && 'cookie' in request.headers && !responseWith('cookie', undefined).member;
  const { 'x-forwarded-for': _, cookie = '', ...rest } = request.headers;
  const unlisted = { ...rest, cookie: cookie.replace(/ajs_user_id=[^;,]*/, '') };
  const isListed =
    !source.whole.member &&
    !representationOf(recording, page, { ...request, headers: unlisted }, endedAt).member;
  const cause = isListed ? 'address or listed cookie' : isFile ? 'cookie for a file' : undefined;
  return (
    exceptions.excuse(1, {
      hasStatedLifetime: !says(headers, 'no-cache') && (statedSeconds(headers) ?? 0) + staleness > 0,
      isPrivate: says(headers, 'private', 'no-store'),
      hasFittingVary: varyOf(source).some((name) => name !== 'accept-encoding' && isChangedBy(name)),
    }) ||
    exceptions.excuse(4, { isWritten: (lifetime ?? authorize ?? key ?? stripCookies) !== undefined }) ||
    exceptions.excuse(5, { preset: page.preset, cause })
  );
}

/** Whether two responses of the origin count as the same bytes for a client. All bodies of a page have one size. */
export function isSameByValidator(
  { exceptions, recording, page }: Case,
  one: Arrival,
  other: Arrival,
): boolean {
  const validatorOf = ({ whole: { headers } }: Arrival) => headers.etag ?? headers['last-modified'];
  const [from, to] = [Math.min(one.at, other.at), Math.max(one.at, other.at)];
  const purges = recording.purges.filter(
    (purge) => purge.page === page && purge.by !== 'other tag' && !purge.isSoft,
  );
  return exceptions.excuse(2, {
    hasEqualStrongValidators:
      /^(?!W\/)./.test(validatorOf(one) ?? '') && validatorOf(one) === validatorOf(other),
    hasEqualSizes: one.whole.status === 200 && other.whole.status === 200,
    isEnded:
      purges.some(({ at, endedAt }) => from < at && endedAt < to) ||
      writesOf(recording, page).some(({ at }) => from < at && at + SLACK_MS < to),
  });
}
