import { ofPage } from './groups.ts';
import { markOf, marksIn } from './marks.ts';
import type { Page } from './plot.ts';
import type { Arrival, Recording, Request } from './record.ts';

// What the origin remembers: versions, sessions and quotas. All of it follows from the plot and from the requests that
// have arrived, so the oracle can ask for the state at any time.

/** Time for which a session still works after its rotation, ms. */
const GRACE_MS = 2_000;

export const writesOf = ({ arrivals }: Recording, page: Page): Arrival[] =>
  ofPage(arrivals, page).filter((one) => one.request.method === 'PUT' && one.status === 200);

/** Counts the edits and the successful writes. */
export const versionOf = (recording: Recording, page: Page, now: number): number =>
  [
    ...ofPage(recording.plot.steps, page).filter((step) => step.type === 'edit'),
    ...writesOf(recording, page),
  ].filter(({ at }) => at <= now).length;

export const sessionNameOf = (page: Page): string => page.sessionName ?? 'session';

/** A session names its owner and the time of its start. */
export const newSession = (owner: number, now: number): string =>
  markOf('credential', owner, 'cookie') + Math.floor(now);

/** Reads a Cookie or Set-Cookie header. */
export function sessionIn(header = ''): { owner: number; since: number } | undefined {
  const [, owner, since] = /-credential-(\d+)-cookie-(\d+)/.exec(header) ?? [];
  return owner ? { owner: Number(owner), since: Number(since) } : undefined;
}

/** Returns the owner of a request's session, unless the origin has forgotten, replaced or closed that. */
export function sessionOwnerOf(
  { plot, arrivals }: Recording,
  page: Page,
  { headers }: Request,
  now: number,
): number | undefined {
  const session = sessionIn(headers.cookie);
  if (!session) return undefined;
  const isForgotten = ofPage(plot.steps, page).some(
    (step) => step.type === 'forget' && session.since < step.at && step.at <= now,
  );
  const isReplaced = ofPage(arrivals, page).some(
    (one) =>
      one.at + GRACE_MS < now &&
      changesSession(one) &&
      one.request.headers.cookie
        ?.split(/[;,] /)
        .includes(`${sessionNameOf(page)}=${newSession(session.owner, session.since)}`),
  );
  return isForgotten || isReplaced ? undefined : session.owner;
}

export const changesSession = ({ page, headers }: Arrival): boolean =>
  headers['set-cookie']?.startsWith(`${sessionNameOf(page)}=`) ?? false;

/** Returns the Set-Cookie with which a response begins, rotates or ends a session. */
export function sessionCookieOf(
  recording: Recording,
  page: Page,
  request: Request,
  now: number,
): string | undefined {
  const name = sessionNameOf(page);
  const [form] = marksIn(request.body ?? '');
  if (form?.detail === 'logout') return `${name}=; Max-Age=0`;
  if (form?.detail === 'login') return `${name}=${newSession(form.owner, now)}`;
  const session = sessionIn(request.headers.cookie);
  const isDue = session && page.rotationMs && now > session.since + page.rotationMs;
  return isDue && sessionOwnerOf(recording, page, request, now)
    ? `${name}=${newSession(session.owner, now)}`
    : undefined;
}

/** Returns the name under which a quota counts a request. */
export const accountOf = ({ headers }: Request): string =>
  [headers['x-forwarded-for'], headers.cookie, headers.authorization].join();

export function isOverQuota({ arrivals }: Recording, page: Page, request: Request, now: number): boolean {
  const { quota } = page;
  if (!quota) return false;
  const counted = ofPage(arrivals, page).filter(
    (one) =>
      !one.fault &&
      now < one.at + quota.windowMs &&
      accountOf(one.request) === accountOf(request) &&
      (quota.counts === 'requests' || one.whole.status !== 200),
  );
  return counted.length >= quota.limit;
}
