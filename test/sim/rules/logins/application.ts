import { gzipSync } from 'node:zlib';
import { ARRIVAL_ID, type Headers, pathOf } from '../history.ts';
import { accepts, isSafe, rangeOf } from '../oracle/http.ts';
import { ofPage } from './groups.ts';
import { bodyOf, markOf, marksIn, NOBODY, withPicture } from './marks.ts';
import { type Login, type Page, type Step, tagOf } from './plot.ts';
import type { Arrival, Recording, Representation, Request } from './record.ts';
import { isOverQuota, sessionCookieOf, sessionOwnerOf, versionOf } from './state.ts';

const PIECE_BYTES = 256 * 1024;
/** Size of a body whose status is not 200. */
const REFUSAL_BYTES = 600;
/** Statuses for a PoP that the origin does not admit: by an allow list, by one with a login for others, and by country. */
const DENIALS = [401, 403, 451];
const GZIP_SUFFIX = '-gzip';
const PRIVATE = { 'cache-control': 'private' };
const PICTURES = '/once/';
/** The last byte of the addresses that a login by address admits. */
export const STAFF_HOST = 9;

/** What a server has to do for one request. */
export interface Reply
  extends Pick<Arrival, 'status' | 'headers' | 'fault'>,
    Pick<Page, 'thinkMs' | 'pieceMs'> {
  /** With the faults `cut` and `stall`, they end in the middle of the body. */
  readonly pieces: Iterable<Buffer>;
  /** The bytes that `pieces` then have. */
  readonly brokenAt?: number | undefined;
}

/** Returns what the application sends for a request at a given time. It is pure, so the oracle can ask it too. */
export function representationOf(
  recording: Recording,
  page: Page,
  request: Request,
  now: number,
): Representation {
  const past = ofPage(recording.plot.steps, page).filter((step) => step.at <= now);
  const version = versionOf(recording, page, now);
  const isPrivate = past.findLast((step) => step.type === 'edit')?.isPrivate;
  const { guestStatus } = past.findLast((step) => step.type === 'admit') ?? page;
  const logins = page.logins.filter((login) => login !== 'link' || now < page.linksExpireAt);
  const member =
    logins
      .map((login) =>
        login === 'cookie' ? sessionOwnerOf(recording, page, request, now) : memberBy(login, request),
      )
      .find(Boolean) ?? NOBODY;
  const status = member ? 200 : guestStatus;
  // The response to a form repeats what its author has entered.
  const [form] = request.method === 'POST' ? marksIn(request.body ?? '') : [];
  const owner = form?.owner ?? (page.personal.includes('body') ? member : NOBODY);
  const stated = member ? page.memberHeaders : page.guestHeaders;
  const isGerman = stated.vary === 'Accept-Language' && request.headers['accept-language'] === 'de';
  const edition = `v${version}${isGerman ? 'de' : ''}${form ? 'form' : ''}`;
  const isCoded = page.hasGzip && accepts(request, 'gzip');
  // With one validator, no cache could tell the public file from that for a link, or from a shareable one for an address.
  const isOfAddress =
    page.logins.includes('address') && !page.memberHeaders['cache-control']?.includes('private');
  const kind = owner && (isOfAddress || request.target !== page.path) ? 'own' : page.etag;
  const tag = `"${edition}${kind === 'own' ? `.${owner}` : ''}${isCoded ? GZIP_SUFFIX : ''}"`;
  const etag = kind !== 'none' && (kind === 'weak' ? `W/${tag}` : tag);
  const date = new Date(Date.UTC(2020, 0, 1 + version, 0, kind === 'own' || kind === 'none' ? owner : 0));
  const headers = {
    'content-type': page.path.endsWith('.zip') || page.bytes > PIECE_BYTES ? 'application/zip' : 'text/html',
    'surrogate-key': tagOf(page),
    ...stated,
    ...(page.hasGzip && { vary: [stated.vary, 'Accept-Encoding'].filter(Boolean).join(', ') }),
    ...(form && { 'content-location': request.target }),
    ...(isPrivate && { 'cache-control': 'private' }),
    ...(status === 302 && { location: '/login' }),
    ...(status === 200 && {
      ...(etag && { etag }),
      ...(isCoded && { 'content-encoding': 'gzip' }),
      ...(page.hasDate && { 'last-modified': date.toUTCString() }),
      ...(page.hasRanges && !isCoded && { 'accept-ranges': 'bytes' }),
    }),
  };
  const stamp = markOf('body', owner, `${tagOf(page)}_${status === 200 ? edition : status}`);
  return { status, headers, member, stamp };
}

function memberBy(login: Login, { target, headers }: Request): number | undefined {
  if (login !== 'address')
    return marksIn(target + Object.values(headers).join()).find(({ detail }) => detail === login)?.owner;
  const [, , id, host] = (headers['x-forwarded-for'] ?? '').split(/[.,]/).map(Number);
  return host === STAFF_HOST ? id : undefined;
}

/** The origin of a plot, without a clock or a socket. It records each request. */
export class Application {
  readonly #recording: Recording;
  readonly #spentFaults = new Set<Step>();

  constructor(recording: Recording) {
    this.#recording = recording;
  }

  reply(request: Request, sender: number | undefined, at: number): Reply {
    const isRefused = sender !== undefined && sender === this.#recording.plot.refusedPop;
    if (request.target.startsWith(PICTURES))
      return isRefused ? emptyReply(403) : this.#picture(request.target, sender);
    const recording = this.#recording;
    const { plot, arrivals } = recording;
    const page = plot.pages.find(({ path }) => `${pathOf(request.target)}/`.startsWith(`${path}/`));
    if (!page) return emptyReply(404);
    const id = arrivals.length;
    const whole = representationOf(recording, page, request, at);
    const fault = isRefused ? 'refused' : this.#faultOf(page, request, at);
    const error =
      fault === 'refused'
        ? DENIALS[plot.seed % DENIALS.length]
        : fault === 'quota'
          ? page.quota?.status
          : fault;
    const { thinkMs } =
      plot.steps
        .filter((step) => step.type === 'slow')
        .findLast((step) => step.page === page && step.at <= at) ?? page;
    // A 500 comes from the application, which has already handled the session.
    const session = fault && fault !== 500 ? undefined : sessionCookieOf(recording, page, request, at);
    const reply =
      typeof error === 'number'
        ? emptyReply(error, { ...(fault === 'quota' && PRIVATE), ...(session && { 'set-cookie': session }) })
        : pageReply({ id, page, request, whole, fault, thinkMs }, session);
    const headers = { ...reply.headers, [ARRIVAL_ID]: String(id) };
    arrivals.push({ id, page, sender, request, at, thinkMs, whole, fault, status: reply.status, headers });
    return { ...reply, headers };
  }

  #picture(target: string, sender: number | undefined): Reply {
    const { spentPictures } = this.#recording;
    if (spentPictures.has(target)) return emptyReply(410, PRIVATE);
    spentPictures.set(target, sender);
    return emptyReply(200, PRIVATE);
  }

  #faultOf(page: Page, request: Request, now: number): Arrival['fault'] {
    for (const step of this.#recording.plot.steps) {
      if (step.page !== page || step.at > now) continue;
      if (step.type === 'outage' && now < step.at + step.ms) return step.fault;
      if (step.type !== 'fault' || this.#spentFaults.has(step)) continue;
      this.#spentFaults.add(step);
      return step.fault;
    }
    return isOverQuota(this.#recording, page, request, now) ? 'quota' : undefined;
  }
}

const emptyReply = (status: number, headers: Headers = {}): Reply => ({
  status,
  headers: { ...headers, 'content-length': '0' },
  fault: undefined,
  thinkMs: 0,
  pieceMs: 0,
  pieces: [],
});

function pageReply(
  { id, page, request, whole, fault, thinkMs }: Omit<Arrival, 'sender' | 'at' | 'status' | 'headers'>,
  session: string | undefined,
): Reply {
  const { member, stamp } = whole;
  const { status, start, end } = selectionOf(page, request, whole);
  const terse: Record<number, RegExp> = { 304: /-control$|^vary$/, 206: /^last-modified$/ };
  const headers: Headers = {
    ...Object.fromEntries(
      Object.entries(whole.headers).filter(([name]) => !(page.isTerse && terse[status]?.test(name))),
    ),
    ...(member && { 'x-renewed-token': markOf('header', member, id) }),
    ...(member &&
      page.personal.includes('set-cookie') && { 'set-cookie': `csrf=${markOf('cookie', member, id)}` }),
    ...(session && { 'set-cookie': session }),
    ...(status === 206 && { 'content-range': `bytes ${start}-${end - 1}/${page.bytes}` }),
    ...(status === 416 && { 'content-range': `bytes */${page.bytes}` }),
  };
  const isForOne = 'set-cookie' in headers || /private|no-store/.test(headers['cache-control'] ?? '');
  const hasPicture =
    page.hasPicture &&
    status === 200 &&
    isForOne &&
    !Object.keys(headers).some((name) => /(?:cdn-cache|surrogate)-control/.test(name));
  const plainOf = (from: number, to: number) =>
    hasPicture && from === 0
      ? withPicture(bodyOf(stamp, from, to), `${PICTURES}${id}.png`)
      : bodyOf(stamp, from, to);
  const coded = status === 200 && 'content-encoding' in headers ? gzipSync(plainOf(0, end)) : undefined;
  const length = coded?.length ?? end - start;
  const isBroken = fault === 'cut' || fault === 'stall';
  const last = start + (request.method === 'HEAD' ? 0 : isBroken ? length >> 1 : length);
  function* pieces(): Generator<Buffer> {
    for (let at = start; at < last; at += PIECE_BYTES) {
      const to = Math.min(last, at + PIECE_BYTES);
      yield coded?.subarray(at, to) ?? plainOf(at, to);
    }
  }
  return {
    status,
    headers: {
      ...headers,
      ...(status !== 304 && (page.hasLength || status !== 200) && { 'content-length': String(length) }),
    },
    fault: isBroken && last === start ? 'reset' : fault,
    // A server finds the further parts of a file at once.
    thinkMs: start > 0 ? Math.min(thinkMs, 100) : thinkMs,
    pieceMs: page.pieceMs,
    pieces: pieces(),
    brokenAt: isBroken ? last - start : undefined,
  };
}

/** Whether the conditions of a request name this representation, so that 304 is a true response. */
export function isUnchanged({ headers }: Request, whole: Representation): boolean {
  const { etag, 'last-modified': date } = whole.headers;
  const tags = headers['if-none-match']?.replaceAll(/W\/|-presage-\w+/g, '').split(/, */);
  return (
    tags?.includes(etag?.replace('W/', '') ?? '') ??
    (date !== undefined && headers['if-modified-since'] === date)
  );
}

/** Whether a part of this representation fits the parts that a client has. */
export function isResumable({ headers }: Request, whole: Representation): boolean {
  const { etag, 'last-modified': date } = whole.headers;
  return [undefined, !etag?.startsWith('W/') && etag, date].includes(headers['if-range']);
}

/** Applies the conditions and the range of a request. */
function selectionOf(
  page: Page,
  request: Request,
  whole: Representation,
): { status: number; start: number; end: number } {
  const { method, headers } = request;
  const { etag = '' } = whole.headers;
  if (whole.status !== 200) return { status: whole.status, start: 0, end: REFUSAL_BYTES };
  const isMatch = (tag: string) => tag.startsWith('"') && [etag, etag.replace(GZIP_SUFFIX, '')].includes(tag);
  if (headers['if-match'] && !isMatch(headers['if-match'])) return { status: 412, start: 0, end: 0 };
  if (isSafe(request) && isUnchanged(request, whole)) return { status: 304, start: 0, end: 0 };
  const range =
    'accept-ranges' in whole.headers && method === 'GET' && isResumable(request, whole) && rangeOf(request);
  if (!range) return { status: 200, start: 0, end: page.bytes };
  if (range.start >= page.bytes) return { status: 416, start: 0, end: 0 };
  return { status: 206, start: range.start, end: Math.min(range.end, page.bytes) };
}
