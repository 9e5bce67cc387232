import { PART_BYTES_MIN } from '../../../protocol/routing/uplink.ts';
import { hasFileTrait } from '../../../protocol/sites/file-types.ts';
import { presetOf } from '../../../protocol/sites/folders.ts';
import { hostName } from '../../../protocol/sites/key.ts';
import type { Admitted } from '../admission/exchange.ts';
import { type EdgeRequest, isPrivate, type Resolved } from '../admission/request.ts';
import type { EdgeContext, HitContext } from '../cache/context.ts';
import { ownReply, type Reply } from '../cache/reply.ts';
import { headerOf } from '../messages/messages.ts';
import { type Fields, firstOf, withChanges } from '../semantics/fields.ts';
import { FACTS } from '../semantics/variants.ts';
import { narrowed } from './narrowing.ts';
import { changesFor, withCors } from './ruled-fields.ts';

// DNS cannot move a viewer who has a connection. So under a rule with `overflow`, a PoP whose link is full answers with a
// redirect to another PoP. This file decides which requests would get the same response there. It does so once the reply
// is known, so nothing depends on a guess about the URL.
//
// `routing/uplink.ts` tells when the link is full, and `routing/overflow.ts` chooses the PoP.

/** Documents whose links are relative to their URL. A player that got its playlist elsewhere would never come back. */
const LINKING_TYPE = /^[^;]*(?:html|[/+]xml|json|css|script|mpegurl)\s*(?:;|$)/i;
/** Conditions on headers that a client changes or omits for another host. */
const CHANGING_HEADER = /^!?(?:cookie|host|origin|referer|sec-fetch)/i;
/** Headers that a browser sets itself, or that a script may send to another host without a preflight. */
const PLAIN_HEADER =
  /^(?::.*|sec-.*|accept(?:-encoding|-language)?|connection|cookie|dnt|host|origin|priority|range|referer|save-data|te|user-agent)$/i;
const PLAIN_RANGE = /^bytes=\d+-\d*$/;
/** A response with a policy belongs to a site whose pages have one too, and that may forbid the other host. */
const KEEPING_FIELD = /^(?:set-cookie|content-security-policy(?:-report-only)?)$/;
const NUMBERED_TS = /^[^?]*\/(?=[^/?]*\d)[^/?]*\.ts(?:\?|$)/;
/** Six seconds at over 20 Mbit/s, bytes. A larger file may be a recording. */
const SEGMENT_BYTES_MAX = 16 * 1024 * 1024;

/** Returns the bytes that a redirect would take off the link, or 0 if the reply is to be sent here. */
export function overflowingBytes(
  { uplink, deps, pop }: HitContext,
  admitted: Admitted,
  reply: Reply,
): number {
  const { request, resolved } = admitted;
  const { overflow } = resolved.effectiveRules.settings;
  if (!overflow || !uplink.isFull(deps.clock.monotonic())) return 0;
  const { status, source, body, file } = reply;
  // Redirect only hits and collapsed requests. Any other has reached the origin, and must not do so again.
  const isShared = source.isReusable && (source.kind === 'hit' || source.isCollapsed);
  if (!isShared || (status !== 200 && !file) || !mayMove(admitted)) return 0;
  const changes = changesFor(reply, resolved, request, pop) ?? {};
  const fields = withCors(withChanges(reply.fields, changes), resolved, request);
  if (hasFileTrait(resolved.path, 'playlist') || LINKING_TYPE.test(firstOf(fields, 'content-type') ?? ''))
    return 0;
  if (fields.some(([name]) => KEEPING_FIELD.test(name)) || !canFollow(request, fields)) return 0;
  // Redirect only clients that follow, such as browsers and players. `curl -fO` would save an empty file and succeed.
  const follows =
    overflow === 'downloads' || isBrowser(request) || isCertainSegment(resolved, fields, (file ?? body).size);
  if (!follows) return 0;
  const whole = { ...reply, status: 200, body: { size: (file ?? body).size, read: body.read } };
  const { size = 0 } = narrowed(whole, request, deps.clock.now()).body;
  return size > PART_BYTES_MIN ? size : 0;
}

/** Returns the redirect that replaces a reply, if there is one. */
export function overflowReply(context: EdgeContext, admitted: Admitted, reply: Reply): Reply | undefined {
  const bytes = overflowingBytes(context, admitted, reply);
  const authority = bytes > 0 && context.deps.overflowTo?.(admitted, bytes);
  if (!authority) return undefined;
  const { secure, target } = admitted.request;
  const fields = [
    ['location', `${secure ? 'https' : 'http'}://${authority}${target}`],
    ['cache-control', 'no-store'],
    ['access-control-allow-origin', '*'],
  ] as const;
  return ownReply({ status: 307, fields }, { kind: 'none', isOverflow: true });
}

const isBrowser = ({ head }: Pick<EdgeRequest, 'head'>): boolean =>
  headerOf(head, 'user-agent')?.startsWith('Mozilla/') === true;

/** TypeScript and recordings also end with `.ts`, and an `.mp4` may be a whole film. */
function isCertainSegment({ path, site, effectiveRules }: Resolved, fields: Fields, size = 0): boolean {
  if (/^attachment\b/i.test(firstOf(fields, 'content-disposition') ?? '')) return false;
  const isVideo =
    presetOf(site, effectiveRules.settings) === 'hls' ||
    /^video\//i.test(firstOf(fields, 'content-type') ?? '');
  return size <= SEGMENT_BYTES_MAX && (hasFileTrait(path, 'fragment') || (isVideo && NUMBERED_TS.test(path)));
}

/** Whether a request loses nothing that matters on its way to another host. */
function mayMove({ request, resolved }: Admitted): boolean {
  const { site, name, signed, effectiveRules } = resolved;
  const { stripCookies, key } = effectiveRules.settings;
  // Move only requests for the site's own hosts. A redirected one has another host, so it cannot loop.
  if (hostName(request.host).toLowerCase() !== name || !site.hosts.includes(name)) return false;
  if (request.method !== 'GET' || request.isFromFront || signed || isPrivate(resolved)) return false;
  if (headerOf(request.head, 'authorization') !== undefined || request.lines(FACTS.unknown).length > 0)
    return false;
  if (request.cookies.length > 0 && (!stripCookies || key?.cookies?.length)) return false;
  return !effectiveRules.responders.some(
    ({ written }) => written.cookie || written.header?.some((one) => CHANGING_HEADER.test(one)),
  );
}

/**
 * Whether the client can use a response from another host. A script in a browser needs CORS for all origins, because it
 * may send `Origin: null` after the redirect. An element without CORS, such as a video, refuses ranges from two hosts, and
 * so does pdf.js. A frame may refuse another host, and a link with `download` loses its name there.
 */
function canFollow({ head, range }: EdgeRequest, fields: Fields): boolean {
  const hasOrigin = headerOf(head, 'origin') !== undefined;
  if (!hasOrigin && !isBrowser({ head })) return true;
  // Infer a missing mode from Origin, because browsers send Sec-Fetch-Mode only over TLS.
  const mode = headerOf(head, 'sec-fetch-mode') ?? (hasOrigin ? 'cors' : undefined);
  if (mode === 'navigate') return headerOf(head, 'sec-fetch-dest') === 'document';
  if (mode !== 'cors' || firstOf(fields, 'access-control-allow-origin') !== '*') return false;
  if (range && (!PLAIN_RANGE.test(range) || firstOf(fields, 'content-type')?.includes('pdf'))) return false;
  return head.rawHeaders.every((name, at) => at % 2 === 1 || PLAIN_HEADER.test(name));
}
