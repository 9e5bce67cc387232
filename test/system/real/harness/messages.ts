import { once } from 'node:events';
import { connect } from 'node:net';
import { unescape as decode } from 'node:querystring';
import type { Relayed } from '../relay.ts';
import { type Message, type SeenRequest, type SeenResponse, Tap } from '../tap.ts';

// What HTTP says about a message. The oracle must not take that from the product.

export const HOP_BY_HOP = ['connection', 'keep-alive', 'te', 'transfer-encoding', 'content-length', 'expect'];
export const CONDITIONS = ['if-none-match', 'if-modified-since', 'if-range'];

export const isRead = ({ method }: SeenRequest): boolean => method === 'GET' || method === 'HEAD';
export const isWrite = (request: SeenRequest): boolean =>
  !isRead(request) && !['OPTIONS', 'PROPFIND', 'REPORT'].includes(request.method);
export const isMarked = ({ headers }: SeenRequest): boolean =>
  /(?:^| )Presage$/.test(String(headers['user-agent']));

export const pathOf = ({ target }: SeenRequest): string => decode(target.replace(/\?.*/, ''));
export const cookiesOf = (response?: Message): string[] => response?.headers['set-cookie']?.split('\n') ?? [];

export const isPrivate = (response?: Message): boolean =>
  /\b(private|no-store)\b(?!=)/.test(response?.headers['cache-control'] ?? '');

/** Whether the response to a request is only for its sender. */
export function isUnshareable(request: SeenRequest): boolean {
  const { headers, response } = request;
  if (!isRead(request) || isPrivate(response)) return true;
  const isPersonal = 'authorization' in headers || cookiesOf(response).length > 0;
  return isPersonal && !/public|s-maxage/.test(response?.headers['cache-control'] ?? '');
}

/** Returns for how many seconds the origin lets a shared cache serve a response without asking. */
export function statedLifetime(response: Message): number {
  const { expires = '', date = '', 'cache-control': control = '' } = response.headers;
  const seconds = (name: string, text = control) => new RegExp(`${name}=(\\d+)`).exec(text)?.[1];
  const forSurrogates = seconds('max-age', response.headers['surrogate-control'] ?? '');
  if (/private/.test(control) || (!forSurrogates && /no-store|no-cache/.test(control))) return 0;
  const fresh = forSurrogates ?? seconds('s-maxage') ?? seconds('max-age');
  const untilExpiry = (Date.parse(expires) - Date.parse(date)) / 1000 || 0;
  return Number(fresh ?? untilExpiry) + Number(seconds('stale-while-revalidate') ?? 0);
}

/** Returns the kind of a response: what stays equal when only its tokens and dates differ. */
export function outlineOf(response: SeenResponse): string {
  const { location, 'content-type': type } = response.headers;
  const cookies = cookiesOf(response).map((line) => `cookie ${line.split('=')[0]}`);
  return [
    response.status,
    type?.replace(/; boundary=.*/, ''),
    location?.replace(/^\w+:\/\/[^/]*/, ''),
    ...cookies,
  ]
    .filter(Boolean)
    .join(', ');
}

export const gistOf = (response: SeenResponse): string =>
  `${outlineOf(response)}, body ${response.digest?.slice(0, 8)}`;

/** Sends a client's read straight to the origin, from the client's address and without its conditions. */
export async function askOrigin(port: number, read: Relayed): Promise<SeenResponse | undefined> {
  const lines = Object.entries(read.headers)
    .filter(([name]) => !HOP_BY_HOP.includes(name) && !CONDITIONS.includes(name))
    .flatMap(([name, values]) => values.split('\n').map((value) => `${name}: ${value}`));
  const head = [`${read.method} ${read.target} HTTP/1.1`, ...lines, 'connection: close', '', ''];
  const bytes = Buffer.from(head.join('\r\n'), 'latin1');
  const sent: SeenRequest[] = [];
  const tap = new Tap((request) => sent.push(request));
  tap.fromClient(bytes);
  const socket = connect({ port, host: '127.0.0.1', localAddress: read.route.from ?? '127.0.0.1' });
  socket.on('data', (part: Buffer) => tap.fromServer(part)).write(bytes);
  await once(socket, 'end');
  tap.fromServer(null);
  return sent[0]?.response;
}
