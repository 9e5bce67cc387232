/** A request can change something at the origin. A client must be left in the state that it would have without a cache. */
import { ARRIVAL_ID } from '../../history.ts';
import { representationOf } from '../application.ts';
import type { Page } from '../plot.ts';
import type { Arrival, Request } from '../record.ts';
import { accountOf, changesSession } from '../state.ts';
import { type Case, deathsOf, isAbandoned, SLACK_MS } from './case.ts';
import { isStorable } from './sharing.ts';

/** The range with which a PoP asks whether a signed request is allowed. */
const PROBED_RANGE = 'bytes=0-0';

export const effect = (one: Case): string | undefined =>
  isAbandoned(one)
    ? undefined
    : (lostSession(one) ?? spentQuota(one) ?? refusedWrite(one) ?? spentPicture(one) ?? detour(one));

function lostSession({ caused, received, recording, page, request }: Case): string | undefined {
  // The manual states this limit: no cookie reaches a client from the continuation of a body, or from the pieces of a file.
  const source = recording.arrivals[Number(received?.headers[ARRIVAL_ID])];
  const hasBroken = source?.fault === 'cut' || source?.fault === 'stall' || received?.isWhole === false;
  const continues = ({ id }: Arrival) => source && hasBroken && id > source.id;
  const isPiece = ({ request: { headers } }: Arrival) =>
    page.rule.authorize && ![undefined, request.headers.range, PROBED_RANGE].includes(headers.range);
  const firstLate = caused.find((one) => isPiece(one) || continues(one));
  const changes = caused.filter(changesSession);
  if (!changes.some(({ id }) => !firstLate || id < firstLate.id)) return undefined;
  const lines = received?.headers['set-cookie']?.split(/, ?/) ?? [];
  return changes.some(({ headers }) => lines.includes(headers['set-cookie'] ?? ''))
    ? undefined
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
  // The rule Once allows a repetition after a parent, under `authorize`, and for a URL that can be stored.
  const mayRepeat = arrivals.some(
    (arrival) =>
      isStorable(arrival) ||
      (accountOf(arrival.request) === accountOf(request) &&
        isOfParent(one, arrival) &&
        mayUseParent(one, arrival)),
  );
  return mayRepeat || page.rule.authorize
    ? undefined
    : `effect: a client gets ${quota.status} for ${quota.counts} that it has not caused`;
}

/** Who has read the present version may replace it. `compress` is the operator's word that a weak ETag will do. */
function refusedWrite({ received, copy, recording, page, request, endedAt }: Case): string | undefined {
  if (received?.status !== 412 || !copy || (page.rule.compress && copy.headers['content-encoding']))
    return undefined;
  const at = recording.arrivals[Number(received.headers[ARRIVAL_ID])]?.at ?? endedAt;
  const { stamp, headers } = representationOf(recording, page, { ...request, method: 'GET' }, at);
  return copy.stamps[0]?.text === stamp && headers.etag?.startsWith('"')
    ? 'effect: a client cannot write with the ETag that it has read'
    : undefined;
}

/** The manual states that such a response is lost with a parent that dies. */
function spentPicture(one: Case): string | undefined {
  const sender = one.recording.spentPictures.get(one.received?.picture ?? '');
  const isLost = deathsOf(one).some((pop) => pop === sender);
  return one.pictureStatus === 410 && !isLost ? 'effect: a one-time picture is used up' : undefined;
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
  if (request.target.endsWith('.zip') || page.rule.lifetime) return true;
  const earlier = arrivals.filter((one) => one.at < at);
  const ofPop = earlier.filter(({ sender }) => sender === visit.person.pop);
  const isOutOfReach = ofPop.some((one) => one.fault && one.fault !== 'quota' && at < one.at + SLACK_MS);
  return isOutOfReach || earlier.some((one) => folderOf(one.page) === folderOf(page) && isStorable(one));
}
