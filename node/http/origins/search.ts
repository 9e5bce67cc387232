import { hash } from 'node:crypto';
import { memoized } from '../../../protocol/core/memoized.ts';
import { passesAuthorization } from '../../../protocol/sites/origins.ts';
import { isDeclaredPublic, markPrivate } from '../semantics/cache-control.ts';
import { formatDate, parseDate } from '../semantics/date.ts';
import { type Fields, firstOf, linesOf, membersOf, withoutFields } from '../semantics/fields.ts';
import { hasStrongValidator, parseTags } from '../semantics/validators.ts';
import { AFTER_404_FIELD } from '../semantics/variants.ts';
import { SCHEME_FIELD } from '../semantics/vary.ts';
import { isRepeatable, type Routed } from './attempt.ts';
import { discard } from './bodies.ts';
import type { OriginResponse } from './origin.ts';
import { anonymous, isRefused, OF_HOST } from './redirects.ts';

// The next origin after a 404 (`nextAfter404`). The origins then have different files, and an earlier one owns each name
// that it has.
//
// A company lists its own packages before a public mirror. Its server is down, and a client asks for `billing-1.0.tgz`, which
// a stranger has published too. Failover would store the stranger's code under the company's name. So only a 404 moves on.
//
// Two origins may have different files with the same ETag or date. So the entity tags of each later origin get its mark,
// and conditions are translated back. A revalidation or a slice can then match only where its version came from, at
// every PoP and without any memory. So can a client that resumes a download, which only the tag itself can achieve.
//
// The company's server also hides its names behind a 404 from clients without a token. So the mirror's response is shared
// only as that 404 would be, or an employee would get the stranger's code as a hit. The mirror never sees the token.

/**
 * A marked entity tag. It ends with `e` for the origin's own tag, `u` for one without quotes or `d` for its Last-Modified,
 * and with the mark of the origin.
 */
const MARKED = /^(W\/)?"(.*)-([eud])\.([\da-f]{12})"$/;
const TAG_FIELDS = ['if-none-match', 'if-match', 'if-range'];
/** Matches no version at any origin. */
const NO_TAG = '"-e.000000000000"';
/** What a later origin needs for its links and for CORS. None names the client. */
const OF_URL = new Set([SCHEME_FIELD, 'x-forwarded-host', 'origin']);

const markOf = memoized((origin) => hash('sha256', origin).slice(0, 12));

type SendTo = (origin: string, request: Routed) => Promise<OriginResponse>;

/** Asks the origins in turn until one does not respond with 404. Any failure ends the search. */
export async function search(request: Routed, send: SendTo): Promise<OriginResponse> {
  const [first = ''] = request.origins;
  const origins = originsFor(request);
  const passed: Fields[] = [];
  for (let index = 0; ; index += 1) {
    const origin = origins[index] ?? first;
    const mark = origin === first ? undefined : markOf(origin);
    const headers = mark === undefined ? request.headers : withoutCredentials(request);
    const response = await send(origin, { ...request, headers: conditionsFor(mark, headers) });
    if (response.status !== 404 || index + 1 >= origins.length)
      return mark === undefined
        ? response
        : { ...response, headers: after(request, passed, marked(mark, response)) };
    passed.push(response.headers);
    discard(response);
  }
}

const withoutCredentials = (request: Routed): Fields => [
  ...anonymous(request),
  ...request.headers.filter(([name]) => OF_URL.has(name)),
];

function originsFor(request: Routed): readonly string[] {
  const { origins, fills, headers, signIn, upgrade } = request;
  // A write, a sign-in or a WebSocket is meant for the operator's own server, not for a mirror behind it.
  if (!isRepeatable(request) || signIn || upgrade) return origins.slice(0, 1);
  // Let only a slice's If-Range select the origin. That of another request may come from a client.
  const version = fills === 'slice' ? firstOf(headers, 'if-range') : undefined;
  if (version === undefined) return origins;
  const mark = MARKED.exec(version)?.[4];
  return mark === undefined
    ? origins.slice(0, 1)
    : [origins.find((origin) => markOf(origin) === mark) ?? origins[0] ?? ''];
}

/** Returns the request headers for the origin with this mark, or for the first. Only its own versions can match. */
function conditionsFor(mark: string | undefined, headers: Fields): Fields {
  const tagsIn = (name: string) => linesOf(headers, name).flatMap((line) => parseTags(line));
  if (mark === undefined) {
    // Drop the date of another origin's file, which could be later than that of this origin's own.
    const isForeign = tagsIn('if-none-match').some((tag) => MARKED.test(tag));
    return isForeign ? withoutFields(headers, 'if-modified-since') : headers;
  }
  const conditions = TAG_FIELDS.flatMap((name): Fields => {
    const tags = tagsIn(name);
    if (tags.length === 0) return [];
    if (tags.includes('*')) return [[name, '*']];
    const own = tags.map((tag) => MARKED.exec(tag)).filter((parts) => parts?.[4] === mark);
    const [, weak = '', text = '', kind] = own[0] ?? [];
    if (kind === 'e') return [[name, `${weak}"${text}"`]];
    if (kind === 'u' && name === 'if-none-match' && isBareTag(text)) return [[name, text]];
    if (kind === 'd' && /^\d{1,12}$/.test(text))
      return [[DATE_FIELDS[name] ?? name, formatDate(1000 * Number(text))]];
    return name === 'if-none-match' ? [] : [[name, NO_TAG]];
  });
  return [...withoutFields(headers, ...TAG_FIELDS, 'if-modified-since'), ...conditions];
}

/** Whether an entity tag lacks its quotes. Its origin expects it back like that. */
const isBareTag = (tag: string): boolean => /^[!#-~]+$/.test(tag);

const DATE_FIELDS: Readonly<Record<string, string>> = {
  'if-none-match': 'if-modified-since',
  'if-match': 'if-unmodified-since',
};

/** Returns the headers of a response with its validator as a marked entity tag. */
function marked(mark: string, { status, headers, receivedAt }: OriginResponse): Fields {
  const own = firstOf(headers, 'etag');
  const modified = parseDate(firstOf(headers, 'last-modified') ?? '', receivedAt);
  if (own === undefined && (modified === undefined || status === 304)) return headers;
  const [text, kind] =
    own === undefined
      ? [Math.floor((modified ?? 0) / 1000), 'd']
      : isBareTag(own)
        ? [own, 'u']
        : [own.replace(/^(?:W\/)?"?|"$/g, ''), 'e'];
  const weak = hasStrongValidator(headers, receivedAt) ? '' : 'W/';
  return [...withoutFields(headers, 'etag'), ['etag', `${weak}"${text}-${kind}.${mark}"`]];
}

/** Returns the headers of a later origin's response, which is only for the clients that may share the `passed` 404s. */
function after({ headers: sent, settings }: Routed, passed: readonly Fields[], headers: Fields): Fields {
  const own = withoutFields(headers, ...OF_HOST);
  const [first] = passed;
  if (!first) return own;
  const vary = membersOf(passed.flatMap((fields) => linesOf(fields, 'vary'))).filter(
    (name) => !/^accept-encoding$/i.test(name),
  );
  const limited: Fields = [
    ...own,
    ...(vary.length > 0 ? [['vary', vary.join(', ')] as const] : []),
    [AFTER_404_FIELD, '?1'],
  ];
  // Let only the origin that has seen a client's token declare the response public.
  const hasToken = firstOf(sent, 'authorization') !== undefined && passesAuthorization(settings);
  return passed.some(isRefused) || (hasToken && !isDeclaredPublic(first)) ? markPrivate(limited) : limited;
}
