import { EPOCH_MS, type VirtualClock } from '../world/clock.ts';
import { pause, type Reply, type ServerRequest, VirtualServer } from '../world/server.ts';
import { bytesAt, type Edition, editionAt, isInOffice, PREVIEW_BYTES, type Target } from './editions.ts';
import { type Event, type Fetch, type History, revisionsOf } from './history.ts';
import { type Action, type Change, type Person, pathOf, SERVERS, type ServerName } from './plot.ts';

/** A gap in a body of this length is a pause, ms. A PoP notices one after 2 s. */
const PAUSED_MS = 2_500;

/** Time without progress after which a server gives up a response, as `send_timeout` of nginx, ms. */
const SEND_TIMEOUT_MS = 60_000;

type Breaking = Event & { readonly action: Extract<Action, { type: 'break' | 'stall' }> };

/** Web servers with static files. They record all that they are asked and send. */
export class Origins {
  readonly servers: Readonly<Record<ServerName, VirtualServer>>;
  /** The virtual time that is 0 in the history. */
  epoch = 0;
  readonly #history: History;
  readonly #clock: VirtualClock;
  /** The faults that wait for a response. */
  readonly #armed = new Set<Breaking>();
  readonly #open = new Set<Fetch>();

  constructor(history: History, clock: VirtualClock) {
    const { originMs, originBytesPerMs, keepsAlive, cutOff } = history.plot.setup;
    const server = (name: ServerName) =>
      new VirtualServer(clock, (request) => this.#handle(name, request), {
        state: (pop) => ((pop === cutOff && name !== 'main') || this.#has(name, 'down') ? 'refusing' : 'up'),
        delayMs: (pop) => originMs[pop] ?? 0,
        bytesPerSecond: 1_000 * originBytesPerMs,
        sendTimeoutMs: SEND_TIMEOUT_MS,
        ...(!keepsAlive && { keepAliveMs: 0 }),
      });
    this.#history = history;
    this.#clock = clock;
    this.servers = {
      own: server('own'),
      second: server('second'),
      moved: server('moved'),
      main: server('main'),
    };
  }

  get now(): number {
    return this.#clock.now - this.epoch;
  }

  change(path: string, how: Change | 'move', keepsValidator = false): void {
    const revisions = revisionsOf(this.#history, path);
    const last = revisions.at(-1)!;
    const next = { at: this.now, number: last.number + 1 };
    const validatorOf = keepsValidator ? last.validatorOf : next;
    const revision = {
      ...next,
      validatorOf,
      isRemoved: how === 'remove',
      ...(how === 'move' && { isMoved: true as const }),
    };
    this.#history.revisions.set(path, [...revisions, revision]);
  }

  arm(fault: Event): void {
    this.#armed.add(fault as Breaking);
  }

  #has(server: ServerName, how: 'down' | 'silent' | 'failing'): boolean {
    if (server === 'second' || server === 'main') return false;
    return this.#history.events.some(
      ({ action, end }) => action.type === 'outage' && action.how === how && this.now < end,
    );
  }

  async #handle(server: ServerName, request: ServerRequest): Promise<Reply> {
    const { plot, fetches } = this.#history;
    const { pop, method, headers } = request;
    const [, index, copy = 0] =
      /(\d+)\/(?:(\d+)\.\w+(?:\/blobs\/.*)?)?$/.exec(headers.destination ?? request.target) ?? [];
    const file = plot.files[Number(index)];
    if (!file) return { status: 404 };
    const fetch: Fetch = {
      path: pathOf(plot, Number(index), Number(copy)),
      file,
      pop,
      server,
      method,
      headers,
      person: (/ann|bob/.exec(headers[plot.setup.credential] ?? '')?.[0] as Person) ?? 'guest',
      isBackground: /Presage$/.test(headers['user-agent'] ?? ''),
      start: this.now,
      end: Number.POSITIVE_INFINITY,
      status: 0,
      offset: 0,
      length: 0,
      bytes: 0,
      flowingMs: 0,
    };
    fetches.push(fetch);
    await pause(this.#clock, plot.setup.thinkMs);
    while (this.#has(server, 'silent')) {
      fetch.fault = 'outage';
      await pause(this.#clock, 500);
    }
    const reply = this.#replyTo(fetch, request.target);
    const fault = this.#faultOf(fetch);
    fetch.status = reply.status;
    this.#open.add(fetch);
    let sentAt = this.now;
    return {
      ...reply,
      headers: { ...reply.headers, date: this.#dateOf(this.now) },
      fault: fault && { at: fault.at, kind: fault.event.action.type === 'break' ? 'reset' : 'stall' },
      sent: (bytes) => {
        fetch.bytes += bytes;
        if (this.now - sentAt < PAUSED_MS) fetch.flowingMs += this.now - sentAt;
        sentAt = this.now;
        if (fetch.bytes === fault?.at) this.#fire(fault.event, fetch);
      },
      ended: (outcome) => {
        fetch.end = this.now;
        this.#open.delete(fetch);
        if (fault && fetch.bytes < fault.at) this.#armed.add(fault.event);
        if (outcome === 'broken') fetch.fault ??= 'timeout';
      },
    };
  }

  #faultOf({ path, offset, length, file, method }: Fetch): { event: Breaking; at: number } | undefined {
    for (const event of method === 'GET' ? this.#armed : []) {
      const at = Math.floor(event.action.share * file.size) - offset;
      if (event.path !== path || at <= 0 || at >= length) continue;
      this.#armed.delete(event);
      return { event, at };
    }
    return undefined;
  }

  #fire({ action }: Breaking, fetch: Fetch): void {
    fetch.fault = action.type;
    if (action.cause) this.change(fetch.path, action.cause);
  }

  #replyTo(fetch: Fetch, target: string): Reply {
    const { setup } = this.#history.plot;
    const { server, method, path, file, person } = fetch;
    const address = fetch.headers['x-forwarded-for'];
    const others = [...this.#open].filter(({ headers }) => headers['x-forwarded-for'] === address);
    if (this.#has(server, 'failing')) fetch.fault = 'outage';
    else if (address && others.length >= (setup.responsesPerClient ?? Number.NaN)) fetch.fault = 'crowded';
    if (fetch.fault === 'crowded' || this.#has(server, 'failing')) return { status: 503 };
    if (method === 'PUT' || method === 'MOVE') {
      this.change(path, 'replace', file.validator === 'kept');
      return { status: 204 };
    }
    if (server === 'own' && setup.second === 'redirect' && file.place === 'second')
      return { status: 302, headers: { location: SERVERS.second + target } };
    if (file.audience === 'office' && !isInOffice(address)) return { status: 403 };
    const revision = revisionsOf(this.#history, path).findLast(
      ({ isMoved }) => !isMoved || server === 'moved',
    );
    const edition = editionAt(server, setup, fetch, revision!, person);
    return edition ? this.#serve(fetch, edition) : { status: 404 };
  }

  #serve(fetch: Fetch, edition: Edition): Reply {
    const { file, person, headers: sent } = fetch;
    const { size } = edition;
    const headers = this.#headersOf(fetch, edition);
    const { etag, 'last-modified': modified } = headers;
    const isCurrent =
      sent['if-none-match'] === undefined
        ? modified !== undefined && sent['if-modified-since'] === modified
        : sent['if-none-match'] === etag;
    const mayCut =
      file.hasRanges && [undefined, etag?.replace(/^W.*/, ''), modified].includes(sent['if-range']);
    const [range, first, last] = (mayCut && /^bytes=(\d+)-(\d*)$/.exec(sent.range ?? '')) || [];
    const [start, end] = [Number(first ?? 0), last ? Math.min(size, Number(last) + 1) : size];
    if (file.audience === 'preview' && person === 'guest' && !edition.isMirrored && end > PREVIEW_BYTES)
      return { status: 403 };
    fetch.edition = edition;
    if (isCurrent) return { status: 304, headers };
    if (start >= size) return { status: 416, headers: { 'content-range': `bytes */${size}` } };
    Object.assign(fetch, { offset: start, length: end - start });
    return {
      status: range ? 206 : 200,
      headers: { ...headers, 'content-range': range && `bytes ${start}-${end - 1}/${size}` },
      framing: file.isChunked && !range ? 'chunked' : 'length',
      body: { length: end - start, read: (at, length) => bytesAt(edition, start + at, length) },
    };
  }

  #headersOf({ file }: Target, { revision, owner, isMirrored }: Edition): Record<string, string | undefined> {
    const { validator, lifetime, audience, extension, hasRanges } = file;
    const { number, at } = revision.validatorOf;
    const tags = {
      strong: `"${number}"`,
      kept: `"${number}"`,
      weak: `W/"${number}"`,
      unquoted: `v${number}`,
    };
    const stated =
      lifetime === 'unstated' ? undefined : lifetime === 'no-store' ? lifetime : `max-age=${lifetime}`;
    return {
      'content-type': { zip: 'application/zip', mp4: 'video/mp4', png: 'image/png' }[extension],
      'cache-control': audience === 'private' && owner ? 'private' : stated,
      vary: audience === 'varied' && !isMirrored ? this.#history.plot.setup.credential : undefined,
      'accept-ranges': hasRanges ? 'bytes' : undefined,
      etag: validator === 'date' || validator === 'none' ? undefined : tags[validator],
      'last-modified': validator === 'date' ? this.#dateOf(at) : undefined,
    };
  }

  #dateOf(at: number): string {
    return new Date(EPOCH_MS + this.epoch + at).toUTCString();
  }
}
