/** A request can change something at the origin. A client must be left in the state that it would have without a cache. */
import { ARRIVAL_ID } from '../../history.ts';
import { representationOf } from '../application.ts';
import type { Page } from '../plot.ts';
import type { Arrival, Request } from '../record.ts';
import { accountOf, changesSession } from '../state.ts';
import { type Case, isAbandoned, SLACK_MS } from './case.ts';
import { isStorable } from './sharing.ts';

export const effect = (one: Case): string | undefined =>
  isAbandoned(one)
    ? undefined
    : (lostSession(one) ?? spentQuota(one) ?? refusedWrite(one) ?? spentPicture(one) ?? detour(one));

function lostSession({ caused, received, page, recording }: Case): string | undefined {
  const changes = caused.filter(changesSession);
  if (changes.length === 0) return undefined;
  const lines = received?.headers['set-cookie']?.split(/, ?/) ?? [];
  if (changes.some(({ headers }) => lines.includes(headers['set-cookie'] ?? ''))) return undefined;
  const head = recording.arrivals[Number(received?.headers[ARRIVAL_ID])];
  const isForRest = ({ id, request }: Arrival) =>
    head && id > head.id && (request.headers.range !== undefined || head.fault === 'cut');
  return changes.every(isForRest)
    ? 'effect: a request for the rest of a body renews a session too late for its client'
    : `effect: a client does not get its new session${page.rule.authorize ? ' under authorize' : ''}`;
}

/** Directly, the origin would have counted each of the client's requests once. */
function spentQuota(one: Case): string | undefined {
  const { page, received, recording, others, arrivals, request, startedAt } = one;
  const { quota } = page;
  if (!quota || recording.arrivals[Number(received?.headers[ARRIVAL_ID])]?.fault !== 'quota')
    return undefined;
  // Under `stripCookies`, it is the operator who sends a member's request as that of a guest.
  const isCounted = (other: Request) => {
    const { cookie, ...headers } = other.headers;
    const forms = page.rule.stripCookies ? [other, { ...other, headers }] : [other];
    return forms.map(accountOf).includes(accountOf(request));
  };
  const sent = others.filter(
    (other) => isCounted(other.request) && startedAt < other.endedAt + quota.windowMs + SLACK_MS,
  );
  if (sent.length >= quota.limit) return undefined;
  // `authorize` says that the origin is asked about each client, besides the request for the file.
  if (one.exceptions.excuse(4, { isWritten: page.rule.authorize !== undefined })) return undefined;
  const wasAtParent = arrivals.some(
    (arrival) =>
      accountOf(arrival.request) === accountOf(request) &&
      isOfParent(one, arrival) &&
      mayUseParent(one, arrival),
  );
  const cause = wasAtParent
    ? ', after a parent'
    : arrivals.some(isStorable)
      ? ', at a URL that can be stored'
      : '';
  return `effect: a client gets ${quota.status} for ${quota.counts} that it has not caused${cause}`;
}

/** Who has read the present version may replace it. */
function refusedWrite({ received, copy, recording, page, request, endedAt }: Case): string | undefined {
  if (received?.status !== 412 || !copy) return undefined;
  const at = recording.arrivals[Number(received.headers[ARRIVAL_ID])]?.at ?? endedAt;
  const { stamp, headers } = representationOf(recording, page, { ...request, method: 'GET' }, at);
  return copy.stamps[0]?.text === stamp && headers.etag?.startsWith('"')
    ? 'effect: a client cannot write with the ETag that it has read'
    : undefined;
}

function spentPicture({ pictureStatus, page, request, received, others, visit }: Case): string | undefined {
  if (pictureStatus !== 410) return undefined;
  const ofPerson = others.filter((other) => other.visit.person.id === visit.person.id);
  const responses = [received, ...ofPerson.map((other) => other.received)];
  const hasCookie = 'cookie' in request.headers || responses.some((one) => one?.headers['set-cookie']);
  return `effect: a one-time picture is used up${page.preset && hasCookie ? ', by a preset that omits cookies' : ''}`;
}

/** A balancer that hashes addresses would begin a session at another server than the one that the client's PoP reaches. */
const detour = (one: Case): string | undefined =>
  one.own.some((arrival) => isOfParent(one, arrival) && !mayUseParent(one, arrival))
    ? 'effect: a request goes through a parent, although nothing like it could be stored'
    : undefined;

const isOfParent = ({ visit }: Case, { sender }: Arrival): boolean =>
  sender !== undefined && sender !== visit.person.pop;

const folderOf = ({ path }: Page): string | undefined => path.split('/')[1];

function mayUseParent(
  { recording: { plot, arrivals }, page, visit }: Case,
  { at, request }: Arrival,
): boolean {
  if (plot.site.shield !== 'auto') return plot.site.shield === 'home';
  if (request.target.endsWith('.zip') || page.rule.lifetime || page.preset) return true;
  const earlier = arrivals.filter((one) => one.at < at);
  const ofPop = earlier.filter(({ sender }) => sender === visit.person.pop);
  const isOutOfReach = ofPop.some((one) => one.fault && one.fault !== 'quota' && at < one.at + SLACK_MS);
  return isOutOfReach || earlier.some((one) => folderOf(one.page) === folderOf(page) && isStorable(one));
}
