import { brotliDecompressSync, gunzipSync } from 'node:zlib';
import type { ClientResponse } from '../../world/client.ts';
import { EXCHANGE_ID } from '../history.ts';
import { representationOf, STAFF_HOST } from './application.ts';
import { Client, RANGE_MIN } from './client.ts';
import { bodyOf, marksIn, pictureIn, withPicture } from './marks.ts';
import { type Page, type Purge, type Step, tagOf, type Visit } from './plot.ts';
import type { Exchange, Received, Recording, Request } from './record.ts';

/** Time from the end of a page until its client requests the picture, ms. */
const RENDER_MS = 300;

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
  const clients = new Map<string, Client>();
  const clientOf = (page: Page, { person }: Visit) => {
    const client = clients.get(person.id + page.path) ?? new Client(page, person);
    clients.set(person.id + page.path, client);
    return client;
  };
  const take = async (step: Step) => {
    await caches.wait(step.at - caches.now());
    const { page } = step;
    if (step.type === 'visit') await send(recording, caches, clientOf(page, step), step);
    if (step.type === 'kill') caches.kill(step.pop);
    if (step.type !== 'purge') return;
    const what =
      step.by === 'prefix' ? { path: page.path } : { tag: step.by === 'tag' ? tagOf(page) : 'other' };
    if (await caches.purge(step, what)) recording.purges.push({ ...step, endedAt: caches.now() });
  };
  await Promise.all(recording.plot.steps.map(take));
}

async function send(
  recording: Recording,
  caches: Caches,
  client: Client,
  visit: Visit & Step,
): Promise<void> {
  const { exchanges } = recording;
  const { person, page } = visit;
  const id = `e${exchanges.length}`;
  const address = `${caches.network}.${person.pop}.${person.id}.${person.has.includes('address') ? STAFF_HOST : 7}`;
  const forwarded = (sent: Request) => ({
    ...sent,
    headers: { ...sent.headers, 'x-forwarded-for': address },
  });
  const plain = client.requestOf(visit);
  const current = representationOf(recording, page, forwarded(plain), caches.now()).headers;
  const headers = { ...plain.headers, ...client.conditionOf(visit, current), [EXCHANGE_ID]: id };
  const request = { ...plain, headers };
  const exchange: Exchange = {
    id,
    page,
    visit,
    request: forwarded(request),
    copy: client.copy,
    startedAt: caches.now(),
    endedAt: Number.POSITIVE_INFINITY,
  };
  exchanges.push(exchange);
  const response = await caches.send(visit, request, address);
  exchange.endedAt = caches.now();
  if (!response) return;
  exchange.received = summaryOf(response);
  client.remember(request, exchange.received);
  const { picture } = exchange.received;
  if (!picture) return;
  await caches.wait(RENDER_MS);
  const load: Visit = { type: 'visit', person, method: 'GET', headers: {} };
  exchange.pictureStatus = (
    await caches.send(load, { ...client.requestOf(load), target: picture }, address)
  )?.status;
}

/** Returns no bytes for a body that does not have its stated coding. */
function decoded({ headers, body }: ClientResponse): Buffer {
  const coding = headers.get('content-encoding');
  try {
    return coding ? (coding === 'br' ? brotliDecompressSync : gunzipSync)(body) : body;
  } catch {
    return Buffer.alloc(0);
  }
}

/** The bodies of a run would not fit into memory. */
function summaryOf(response: ClientResponse): Received {
  const { status, headers, whole } = response;
  const body = decoded(response);
  const start = Number(/^bytes (\d+)/.exec(headers.get('content-range') ?? '')?.[1] ?? 0);
  const [first] = marksIn(body.subarray(0, RANGE_MIN));
  const picture = pictureIn(body);
  const due = first && bodyOf(first.text, start, start + body.length);
  const isIntact = due !== undefined && body.equals(picture ? withPicture(due, picture) : due);
  const stamps = first && isIntact ? [first] : marksIn(body);
  return {
    status,
    headers: Object.fromEntries(headers),
    stamps,
    picture,
    start,
    bytes: body.length,
    isWhole: whole,
    isIntact,
  };
}
