import type { ResponseReader } from '../world/client.ts';
import type { VirtualClock } from '../world/clock.ts';
import type { SimulatedPop } from '../world/pop.ts';
import { pause } from '../world/server.ts';
import { type Edition, matchingBytes } from './editions.ts';
import { type Exchange, editionsOf, type History } from './history.ts';
import { HOST, KIB, type Plot, pathOf, type Read, type Visit } from './plot.ts';

/** Memory that a connection takes in a PoP without any body, bytes. */
const CONNECTION_BYTES = 24 * KIB;
/** Bytes that a connection takes before it is full. */
const BUFFER_BYTES = 64 * KIB;

/** What a client needs of its simulation. */
export interface Stage {
  readonly history: History;
  readonly clock: VirtualClock;
  readonly pops: readonly SimulatedPop[];
  /** The time in the history. */
  now(): number;
  /** Resolves when a PoP crashes next. */
  crashOf(pop: number): Promise<undefined>;
}

/** Plays all requests of one client of a visit. */
export async function playVisit(stage: Stage, visit: Visit, index: number): Promise<void> {
  const { history, clock } = stage;
  const { plot } = history;
  const network = visit.client + (index % visit.networks);
  const host = 1 + (Math.floor(index / visit.networks) % 250);
  const address = `10.${network % 4}.${(network >> 2) % 256}.${host}`;
  const path = pathOf(plot, visit.file, visit.copies === undefined ? 0 : visit.copies + index);
  let validator: string | undefined;
  await pause(clock, index * visit.apartMs);
  for (const read of visit.reads) {
    await pause(clock, read.afterMs);
    // A weak tag is of no use for a range, and a date none for `if-none-match`.
    const isUsable = (read.condition === 'if-range' ? /^"|GMT$/ : /"$/).test(validator ?? '');
    const exchange: Exchange = {
      path,
      file: plot.files[visit.file]!,
      visit,
      read,
      address,
      isPlayer: plot.files[visit.file]!.extension === 'mp4' && visit.client % 3 !== 1,
      condition: read.condition && isUsable ? validator : undefined,
      start: stage.now(),
      end: Number.POSITIVE_INFINITY,
      offset: 0,
      takenBytes: 0,
      bytes: 0,
      progress: [],
      runs: [],
    };
    history.exchanges.push(exchange);
    exchange.ending = await send(stage, exchange);
    exchange.end = stage.now();
    validator = exchange.head?.headers.get('etag') ?? exchange.head?.headers.get('last-modified');
  }
}

async function send(stage: Stage, exchange: Exchange): Promise<NonNullable<Exchange['ending']>> {
  const { visit, read, path, address } = exchange;
  const pop = stage.pops[visit.pop]!;
  const connection = new Connection(stage, exchange, pop);
  const release = pop.machine.hold({ bytes: CONNECTION_BYTES, files: 1 });
  const request = {
    host: HOST,
    path,
    address,
    method: read.method ?? 'GET',
    connection: `${stage.history.exchanges.length}`,
    headers: headersOf(stage.history.plot, exchange),
    leaves: connection.left,
    reader: connection,
  };
  const response = await Promise.race([pop.request(request), stage.crashOf(visit.pop)]);
  await connection.close();
  release();
  if (!response) return 'lost';
  return response.whole ? 'whole' : connection.hasLeft ? 'left' : 'cut';
}

function headersOf(
  { setup: { credential } }: Plot,
  { visit, read, condition, isPlayer }: Exchange,
): string[] {
  const { person, extra, client } = visit;
  const { range } = read;
  const prefix = { 'x-api-key': '', authorization: 'Bearer ', cookie: 'session=' }[credential];
  return [
    ['user-agent', isPlayer ? 'VLC/3.0' : 'Mozilla/5.0'],
    person === 'guest' ? [] : [credential, prefix + person],
    extra === 'x-device' ? ['x-device', `phone-${client}`] : [],
    extra === 'analytics' ? ['cookie', `_ga=GA1.1.${client}`] : [],
    range ? ['range', `bytes=${range.start}-${range.end === undefined ? '' : range.end - 1}`] : [],
    read.condition && condition ? [read.condition, condition] : [],
  ].flat();
}

/** The connection of one request. It takes the response at the pace of its client. */
class Connection implements ResponseReader {
  hasLeft = false;
  readonly #stage: Stage;
  readonly #exchange: Exchange;
  readonly #pop: SimulatedPop;
  readonly #left = Promise.withResolvers<void>();
  #pause: Read['pause'];
  #isClosed = false;
  #cancelPatience: (() => void) | undefined;
  /** Resolves when all pieces so far are sent. */
  #sent: Promise<void> = Promise.resolve();

  constructor(stage: Stage, exchange: Exchange, pop: SimulatedPop) {
    const { leaves, pause } = exchange.read;
    this.#stage = stage;
    this.#exchange = exchange;
    this.#pop = pop;
    this.#pause = pause;
    if (leaves && 'afterMs' in leaves) stage.clock.after(leaves.afterMs, () => this.#leave());
    this.#awaitBytes();
  }

  get left(): Promise<void> {
    return this.#left.promise;
  }

  head(status: number, headers: ReadonlyMap<string, string>): void {
    this.#exchange.head = { at: this.#stage.now(), status, headers };
    this.#exchange.offset = Number(/^bytes (\d+)-/.exec(headers.get('content-range') ?? '')?.[1] ?? 0);
  }

  piece(bytes: Uint8Array): Promise<void> | undefined {
    const status = this.#exchange.head?.status;
    if (status !== 200 && status !== 206) return undefined;
    const release = this.#pop.machine.hold({ bytes: bytes.length });
    this.#cancelPatience?.();
    this.#exchange.takenBytes += bytes.length;
    this.#exchange.progress.push([this.#stage.now(), this.#exchange.takenBytes]);
    this.#sent = this.#sent.then(() => this.#take(bytes)).finally(release);
    return this.#exchange.takenBytes - this.#exchange.bytes > BUFFER_BYTES ? this.#sent : undefined;
  }

  /** Lets the client read the rest of a response that has ended. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#exchange.servedAt = this.#stage.now();
    await this.#sent;
  }

  /** Looks at a piece only when it leaves, as a socket does. The PoP must not have reused its buffer by then. */
  async #take(piece: Uint8Array): Promise<void> {
    const exchange = this.#exchange;
    const { leaves } = exchange.read;
    const isPausing = this.#pause && exchange.bytes + piece.length >= this.#pause.afterBytes;
    const ms = piece.length / exchange.visit.bytesPerMs + (isPausing ? (this.#pause?.ms ?? 0) : 0);
    if (isPausing) this.#pause = undefined;
    if (!this.hasLeft) await Promise.race([pause(this.#stage.clock, ms), this.left]);
    if (this.hasLeft) return;
    this.#identify(piece);
    if (exchange.bytes === exchange.takenBytes) this.#awaitBytes();
    if (leaves && 'afterBytes' in leaves && exchange.bytes >= leaves.afterBytes) this.#leave();
  }

  #awaitBytes(): void {
    const { patienceMs } = this.#exchange.read;
    if (patienceMs) this.#cancelPatience = this.#stage.clock.after(patienceMs, () => this.#leave());
  }

  #leave(): void {
    if (this.#isClosed) return;
    this.hasLeft = true;
    this.#left.resolve();
  }

  /** Adds a piece to the runs of its exchange. */
  #identify(piece: Uint8Array): void {
    const exchange = this.#exchange;
    for (let rest = piece; rest.length > 0;) {
      const longestOf = (editions: readonly Edition[]) => {
        const lengths = editions.map((one) => matchingBytes(one, exchange.offset + exchange.bytes, rest));
        const bytes = Math.max(0, ...lengths);
        return { bytes, editions: editions.filter((_, at) => bytes > 0 && lengths[at] === bytes) };
      };
      const last = exchange.runs.at(-1);
      const next = longestOf(last?.editions ?? []);
      const run = next.bytes > 0 ? next : longestOf(editionsOf(this.#stage.history, exchange));
      // Random bytes match here and there, so give up a piece whose start belongs to no edition.
      run.bytes ||= rest.length;
      if (last && (run === next || run.editions.length + last.editions.length === 0))
        Object.assign(last, { ...run, bytes: last.bytes + run.bytes });
      else exchange.runs.push(run);
      exchange.bytes += run.bytes;
      rest = rest.subarray(run.bytes);
    }
  }
}
