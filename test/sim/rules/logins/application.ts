import { ARRIVAL_ID, type Headers, pathOf } from '../history.ts';
import { rangeOf } from '../oracle/http.ts';
import { bodyOf, markOf, marksIn, NOBODY } from './marks.ts';
import { type Login, type Page, type Plot, type Step, tagOf } from './plot.ts';
import type { Arrival, Recording, Representation, Request } from './record.ts';

const PIECE_BYTES = 256 * 1024;
/** Size of a body whose status is not 200. */
const REFUSAL_BYTES = 600;
/** Statuses for a PoP that the origin does not admit: by an allow list, by one with a login for others, and by country. */
const DENIALS = [401, 403, 451];
/** The last byte of the addresses that a login by address admits. */
export const STAFF_HOST = 9;

/** What a server has to do for one request. */
export interface Reply
  extends Pick<Arrival, 'status' | 'headers' | 'fault'>,
    Pick<Page, 'thinkMs' | 'pieceMs'> {
  /** With the faults `cut` and `stall`, they end in the middle of the body. */
  readonly pieces: Iterable<Buffer>;
}

/** Returns what the application sends for a request at a given time. It is pure, so the oracle can ask it too. */
export function representationOf(plot: Plot, page: Page, request: Request, now: number): Representation {
  const past = plot.steps.filter((step) => step.page === page && step.at <= now);
  const version = past.filter(({ type }) => type === 'edit').length;
  const isPrivate = past.findLast((step) => step.type === 'edit')?.isPrivate;
  const { guestStatus } = past.findLast((step) => step.type === 'admit') ?? page;
  const logins = page.logins.filter((login) => login !== 'link' || now < page.linksExpireAt);
  const member = logins.map((login) => memberBy(login, request)).find(Boolean) ?? NOBODY;
  const status = member ? 200 : guestStatus;
  const owner = page.personal.includes('body') ? member : NOBODY;
  // With one validator, no cache could tell the public file from that for a link, or from a shareable one for an address.
  const isOfAddress =
    page.logins.includes('address') && !page.memberHeaders['cache-control']?.includes('private');
  const kind = owner && (isOfAddress || request.target !== page.path) ? 'own' : page.etag;
  const etag = { none: '', weak: `W/"v${version}"`, common: `"v${version}"`, own: `"v${version}.${owner}"` }[
    kind
  ];
  const headers = {
    'content-type': page.path.endsWith('.zip') || page.bytes > PIECE_BYTES ? 'application/zip' : 'text/html',
    'surrogate-key': tagOf(page),
    ...(member ? page.memberHeaders : page.guestHeaders),
    ...(isPrivate && { 'cache-control': 'private' }),
    ...(status === 302 && { location: '/login' }),
    ...(status === 200 && {
      ...(etag && { etag }),
      ...(page.hasDate && { 'last-modified': new Date(Date.UTC(2020, 0, 1 + version)).toUTCString() }),
      ...(page.hasRanges && { 'accept-ranges': 'bytes' }),
    }),
  };
  const stamp = markOf('body', owner, `${tagOf(page)}_${status === 200 ? `v${version}` : status}`);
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
    const { plot, arrivals } = this.#recording;
    const page = plot.pages.find(({ path }) => `${pathOf(request.target)}/`.startsWith(`${path}/`));
    if (!page) return errorReply(404);
    const id = arrivals.length;
    const whole = representationOf(plot, page, request, at);
    const fault = sender !== undefined && sender === plot.refusedPop ? 'refused' : this.#faultOf(page, at);
    const error = fault === 'refused' ? DENIALS[plot.seed % DENIALS.length] : fault;
    const reply =
      typeof error === 'number' ? errorReply(error) : pageReply({ id, page, request, whole, fault });
    const headers = { ...reply.headers, [ARRIVAL_ID]: String(id) };
    arrivals.push({ id, page, sender, request, at, whole, fault, status: reply.status, headers });
    return { ...reply, headers };
  }

  #faultOf(page: Page, now: number): Arrival['fault'] {
    for (const step of this.#recording.plot.steps) {
      if (step.page !== page || step.at > now) continue;
      if (step.type === 'outage' && now < step.at + step.ms) return step.fault;
      if (step.type !== 'fault' || this.#spentFaults.has(step)) continue;
      this.#spentFaults.add(step);
      return step.fault;
    }
    return undefined;
  }
}

const errorReply = (status: number): Reply => ({
  status,
  headers: { 'content-length': '0' },
  fault: undefined,
  thinkMs: 0,
  pieceMs: 0,
  pieces: [],
});

function pageReply({
  id,
  page,
  request,
  whole,
  fault,
}: Omit<Arrival, 'sender' | 'at' | 'status' | 'headers'>): Reply {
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
    ...(status === 206 && { 'content-range': `bytes ${start}-${end - 1}/${page.bytes}` }),
    ...(status === 416 && { 'content-range': `bytes */${page.bytes}` }),
    ...(status !== 304 && (page.hasLength || status !== 200) && { 'content-length': String(end - start) }),
  };
  const isBroken = fault === 'cut' || fault === 'stall';
  const last = request.method === 'HEAD' ? start : isBroken ? (start + end) >> 1 : end;
  function* pieces(): Generator<Buffer> {
    for (let at = start; at < last; at += PIECE_BYTES)
      yield bodyOf(stamp, at, Math.min(last, at + PIECE_BYTES));
  }
  // A server finds the further parts of a file at once.
  const thinkMs = start > 0 ? Math.min(page.thinkMs, 100) : page.thinkMs;
  return {
    status,
    headers,
    fault: isBroken && last === start ? 'reset' : fault,
    thinkMs,
    pieceMs: page.pieceMs,
    pieces: pieces(),
  };
}

/** Applies the conditions and the range of a request. */
function selectionOf(
  page: Page,
  request: Request,
  whole: Representation,
): { status: number; start: number; end: number } {
  const { method, headers } = request;
  const { etag, 'last-modified': date } = whole.headers;
  if (whole.status !== 200) return { status: whole.status, start: 0, end: REFUSAL_BYTES };
  const isUnchanged =
    headers['if-none-match']?.split(/, */).includes(etag ?? '') ??
    (date && headers['if-modified-since'] === date);
  if (isUnchanged && method !== 'POST') return { status: 304, start: 0, end: 0 };
  const isSameVersion = [undefined, !etag?.startsWith('W/') && etag, date].includes(headers['if-range']);
  const range = page.hasRanges && method === 'GET' && isSameVersion && rangeOf(request);
  if (!range) return { status: 200, start: 0, end: page.bytes };
  if (range.start >= page.bytes) return { status: 416, start: 0, end: 0 };
  return { status: 206, start: range.start, end: Math.min(range.end, page.bytes) };
}
