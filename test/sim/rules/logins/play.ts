import type { ClientResponse } from '../../world/client.ts';
import { EXCHANGE_ID } from '../history.ts';
import { representationOf, STAFF_HOST } from './application.ts';
import { bodyOf, markOf, marksIn, UNKNOWN_LINKS } from './marks.ts';
import { type Extra, type Login, type Page, type Purge, type Step, tagOf, type Visit } from './plot.ts';
import type { Exchange, Received, Recording, Request } from './record.ts';

/** Parameters of signed links: a usual one, and those of nginx, Akamai and Cloudflare. */
const KNOWN_LINKS = ['?token=', '?md5=', '?hdntl=', '?verify='];

/** The caches on which a plot is played. */
export interface Caches {
  /** The first byte of the addresses of clients. */
  readonly network: number;
  /** Returns the time since the start of the plot, ms. */
  now(): number;
  wait(ms: number): Promise<void>;
  /** Returns undefined if no head has arrived. */
  send(visit: Visit, request: Request, address: string): Promise<ClientResponse | undefined>;
  /** Returns whether all PoPs have acknowledged the purge. */
  purge(purge: Purge, what: { readonly path: string } | { readonly tag: string }): Promise<boolean>;
  kill(pop: number): void;
}

/** Plays the steps of the clients and the operator. The origin reads its own steps from the plot. */
export async function play(recording: Recording, caches: Caches): Promise<void> {
  const take = async (step: Step) => {
    await caches.wait(step.at - caches.now());
    const { page } = step;
    if (step.type === 'visit') await send(recording, caches, page, step);
    if (step.type === 'kill') caches.kill(step.pop);
    if (step.type !== 'purge') return;
    const what =
      step.by === 'prefix' ? { path: page.path } : { tag: step.by === 'tag' ? tagOf(page) : 'other' };
    if (await caches.purge(step, what)) recording.purges.push({ ...step, endedAt: caches.now() });
  };
  await Promise.all(recording.plot.steps.map(take));
}

async function send({ plot, exchanges }: Recording, caches: Caches, page: Page, visit: Visit): Promise<void> {
  const { person, condition } = visit;
  const id = `e${exchanges.length}`;
  const address = `${caches.network}.${person.pop}.${person.id}.${person.has.includes('address') ? STAFF_HOST : 7}`;
  const forwarded = (sent: Request) => ({
    ...sent,
    headers: { ...sent.headers, 'x-forwarded-for': address },
  });
  const plain = requestOf(page, visit);
  const known = representationOf(plot, page, forwarded(plain), caches.now()).headers;
  const validator = known.etag ?? (condition === 'if-range' && known['last-modified']);
  const headers = {
    ...plain.headers,
    ...(condition && validator && { [condition]: validator }),
    [EXCHANGE_ID]: id,
  };
  const request = { ...plain, headers };
  const exchange: Exchange = {
    id,
    page,
    visit,
    request: forwarded(request),
    startedAt: caches.now(),
    endedAt: Number.POSITIVE_INFINITY,
  };
  exchanges.push(exchange);
  const response = await caches.send(visit, request, address);
  exchange.endedAt = caches.now();
  exchange.received = response && summaryOf(response);
}

function requestOf({ path, rule }: Page, { person, method, headers }: Visit): Request {
  const has = (what: Login | Extra) => person.has.includes(what);
  const credential = (login: Login | Extra) => markOf('credential', person.id, login);
  const cookies = [
    has('analytics') && `_ga=${credential('analytics')}`,
    has('language') && 'lang=de',
    has('tracker') && `ajs_user_id=${credential('tracker')}`,
    (has('cookie') || has('lapsed')) && `session=${credential(has('cookie') ? 'cookie' : 'lapsed')}`,
  ].filter(Boolean);
  // A rule is the operator's word that the path has no other links.
  const links = Object.keys(rule).length > 0 ? KNOWN_LINKS : [...KNOWN_LINKS, ...UNKNOWN_LINKS];
  return {
    method,
    target: has('link') ? path + links[person.id % links.length] + credential('link') : path,
    headers: {
      'user-agent': 'Firefox',
      accept: '*/*',
      'accept-language': person.id % 3 === 0 ? 'de' : 'en',
      ...(cookies.length > 0 && { cookie: cookies.join('; ') }),
      ...(has('token') && { authorization: `Bearer ${credential('token')}` }),
      ...(has('key') && { 'x-key': credential('key') }),
      ...(has('app') && { 'x-app': '7' }),
      ...(method === 'POST' && { 'content-length': '0' }),
      ...headers,
    },
  };
}

/** The bodies of a run would not fit into memory. */
function summaryOf({ status, headers, body, whole }: ClientResponse): Received {
  const start = Number(/^bytes (\d+)/.exec(headers.get('content-range') ?? '')?.[1] ?? 0);
  const [first] = marksIn(body.subarray(0, 1_000));
  const isIntact = first !== undefined && body.equals(bodyOf(first.text, start, start + body.length));
  const stamps = isIntact ? [first] : marksIn(body);
  return {
    status,
    headers: Object.fromEntries(headers),
    stamps,
    bytes: body.length,
    isWhole: whole,
    isIntact,
  };
}
