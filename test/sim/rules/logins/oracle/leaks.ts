/** No mark may reach another client or another PoP, unless the sharing table allows it. */
import { type Mark, marksIn, NOBODY, UNKNOWN_LINKS } from '../marks.ts';
import type { Arrival, Exchange, Recording } from '../record.ts';
import type { Case, Violation } from './case.ts';
import { isShareable, mayServe } from './sharing.ts';

/** Returns the responses of the origin that had a mark. */
export function sourcesOf({ kind, detail, text }: Mark, arrivals: readonly Arrival[]): Arrival[] {
  if (kind !== 'body') return arrivals.filter(({ id }) => String(id) === detail);
  return arrivals.filter(
    ({ whole, status, request }) => whole.stamp === text && status < 300 && request.method !== 'HEAD',
  );
}

/** Returns the marks of other people in a response. */
export const foreignMarksOf = ({ received, visit }: Exchange): Mark[] =>
  [...(received?.stamps ?? []), ...marksIn(JSON.stringify(received?.headers ?? {}))].filter(
    ({ owner }) => owner !== NOBODY && owner !== visit.person.id,
  );

export function leakToClient(one: Case): string | undefined {
  for (const mark of foreignMarksOf(one)) {
    const sources = sourcesOf(mark, one.arrivals);
    if (mark.kind === 'cookie' || !sources.some((source) => mayServe(source, one.request)))
      return `leak: a client gets another one's ${nameOf(mark, sources)}`;
  }
  return undefined;
}

export function* leaksToPops({ traces, exchanges, arrivals }: Recording): Iterable<Violation> {
  for (const { pop, place, mark } of traces) {
    const ofOwner = exchanges.find(({ visit }) => visit.person.id === mark.owner);
    if (!ofOwner) continue;
    const isHome = ofOwner.visit.person.pop === pop;
    // The token of a link is a part of the name under which its response is stored.
    const isLink = mark.detail === 'link';
    const sources = isLink
      ? arrivals.filter(({ request }) => request.target.includes(mark.text))
      : sourcesOf(mark, arrivals);
    // Such a link looks like any other URL, which a parent may get.
    if (
      isLink &&
      exchanges.some(({ request }) => UNKNOWN_LINKS.some((link) => request.target.includes(link + mark.text)))
    )
      continue;
    const isSecret = mark.kind === 'credential' && !isLink;
    const isShared = place !== 'log' && mark.kind !== 'cookie' && sources.some(isShareable);
    // A PoP that requests such a link through a parent gets what the origin would have sent to itself.
    const hasAsked = sources.some(
      ({ request: { target, headers } }) =>
        UNKNOWN_LINKS.some((link) => target.includes(link)) &&
        headers['cdn-loop']?.endsWith(`pop=pop-${pop}`),
    );
    if (!isSecret && (isHome || isShared || (place === 'messages' && hasAsked))) continue;
    yield {
      what: `trace: ${isHome ? 'its own' : 'another'} PoP has a client's ${mark.kind} in its ${place}`,
      page: ofOwner.page,
      where: `${mark.text} at PoP ${pop}`,
    };
  }
}

function nameOf({ kind, detail }: Mark, sources: readonly Arrival[]): string {
  const source = sources.at(-1);
  if (kind === 'credential' || !source) return `${kind} (${detail})`;
  const { status, request } = source;
  const credential = ['authorization', 'cookie', 'x-key'].find((name) => name in request.headers);
  return `${kind}, from a ${status} to ${request.method} with ${credential ?? 'no credential in a header'}`;
}
