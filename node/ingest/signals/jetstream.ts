import * as v from 'valibot';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { hash32 } from '../../../protocol/core/math/rendezvous.ts';
import {
  type Connector,
  type ConnectorDeps,
  ConnectorState,
  type ConnectorStatus,
  jittered,
  type Mention,
} from './connector.ts';
import { type Subscriber, subscribe } from './web-socket.ts';

/** Maximum number of tracked links. The least recently shared one is evicted first. */
const LINKS_MAX = 2_000;
/** Maximum number of accounts counted per link. */
const ACCOUNTS_MAX = 256;
/** A link's count is reset after this time without a share. */
const FORGET_MS = 3_600_000;

interface Link {
  /** Hashes of the account identifiers. The identifiers themselves are not stored. */
  readonly accounts: Set<number>;
  last: number;
  reported: number;
}

/** Counts the distinct accounts that recently shared each link, in bounded memory. */
export class LinkTally {
  readonly #links = new BoundedMap<string, Link>(LINKS_MAX);

  get size(): number {
    return this.#links.size;
  }

  /** `at` is monotonic, ms. */
  add(url: string, account: string, at: number): void {
    let known = this.#links.get(url);
    if (known === undefined || at - known.last > FORGET_MS)
      known = { accounts: new Set(), last: at, reported: 0 };
    known.last = at;
    if (known.accounts.size < ACCOUNTS_MAX) known.accounts.add(hash32(account));
    this.#links.set(url, known);
  }

  /** Returns the links whose count has grown since the last call. */
  take(at: number): Mention[] {
    const mentions: Mention[] = [];
    for (const [url, link] of this.#links) {
      if (at - link.last > FORGET_MS) this.#links.delete(url);
      else if (link.accounts.size > link.reported) {
        link.reported = link.accounts.size;
        mentions.push({ url, strength: link.reported });
      }
    }
    return mentions;
  }
}

export interface JetstreamOptions {
  /** Such as `wss://jetstream2.us-east.bsky.network/subscribe`. */
  readonly url: string;
  /** Interval between deliveries of the counts, real ms. */
  readonly everyMs?: number;
}

const EVERY_MS = 10_000;
/** Initial reconnection delay. It doubles with each failure, up to `RETRY_MS_MAX`. */
const RETRY_MS = 1_000;
const RETRY_MS_MAX = 60_000;
/** A connection must last this long to reset the delay. An overloaded server accepts connections and closes them. */
const STABLE_MS = 30_000;
/** A connection counts as dead after this time without a message. Normally, many posts arrive per second. */
const SILENCE_MS = 60_000;
/** Maximum size of a message. The server is asked to omit larger ones. */
const MESSAGE_MAX = 64 * 1024;
/** A new connection resumes this long before the last post, because the clocks of Jetstream servers may differ. */
const OVERLAP_US = 2_000_000;
/** After a longer outage, missed posts are not replayed. */
const MISSED_US_MAX = 300_000_000;
const POST_LINKS_MAX = 8;
const URL_MAX = 2048;

const uri = v.pipe(v.string(), v.maxLength(URL_MAX));
/** The fields that we use of a Jetstream commit of `app.bsky.feed.post`. */
const post = v.object({
  kind: v.literal('commit'),
  did: v.pipe(v.string(), v.maxLength(256)),
  time_us: v.pipe(v.number(), v.safeInteger(), v.minValue(0)),
  commit: v.object({
    operation: v.literal('create'),
    collection: v.literal('app.bsky.feed.post'),
    record: v.object({
      embed: v.optional(v.unknown()),
      facets: v.optional(v.unknown()),
    }),
  }),
});
const external = v.object({ external: v.object({ uri }) });
/** A post that quotes another one has its card in `media`. */
const withMedia = v.object({ media: external });
const facets = v.pipe(
  v.array(
    v.object({
      features: v.pipe(v.array(v.unknown()), v.maxLength(POST_LINKS_MAX)),
    }),
  ),
  v.maxLength(64),
);
const link = v.object({ $type: v.literal('app.bsky.richtext.facet#link'), uri });

/** Returns the distinct links in a post's preview card and text. */
export function linksOf(record: { readonly embed?: unknown; readonly facets?: unknown }): string[] {
  const found = new Set<string>();
  const quote = v.safeParse(withMedia, record.embed);
  const card = v.safeParse(external, quote.success ? quote.output.media : record.embed);
  if (card.success) found.add(card.output.external.uri);
  const parts = v.safeParse(facets, record.facets);
  for (const { features } of parts.success ? parts.output : []) {
    for (const feature of features) {
      const one = v.safeParse(link, feature);
      if (one.success) found.add(one.output.uri);
    }
  }
  return [...found].slice(0, POST_LINKS_MAX);
}

export interface Post {
  readonly did: string;
  /** When Jetstream received the post, Unix µs. */
  readonly timeUs: number;
  readonly links: readonly string[];
}

/**
 * Parses a Jetstream message. Returns undefined unless it is a new post. Throws `INPUT_MALFORMED` if it is not JSON.
 */
export function readPost(data: string): Post | undefined {
  let message: unknown;
  try {
    message = JSON.parse(data);
  } catch (error) {
    throw new PresageError('INPUT_MALFORMED', 'not JSON', {}, error);
  }
  const parsed = v.safeParse(post, message);
  if (!parsed.success) return undefined;
  const { did, time_us, commit } = parsed.output;
  return { did, timeUs: time_us, links: linksOf(commit.record) };
}

/**
 * Subscribes to new posts on Bluesky's Jetstream (JSON over WebSocket). The strength of a link to one of our sites is
 * the number of accounts that recently shared it. Reconnects and resumes if the connection is lost or silent.
 */
export class JetstreamConnector implements Connector {
  readonly #options: JetstreamOptions;
  readonly #deps: ConnectorDeps;
  readonly #state = new ConnectorState('jetstream');
  readonly #tally = new LinkTally();
  #connection: AbortController | undefined;
  #isOpen = false;
  #cursor: number | undefined;
  #receivedAt = 0;
  #connectedAt = 0;
  /** Number of connections that have ended since the last stable one. */
  #losses = 0;
  /** Number of links received but not yet counted in the status. */
  #newLinks = 0;
  #cancelTick: () => void;
  #cancelRetry: (() => void) | undefined;

  constructor(options: JetstreamOptions, deps: ConnectorDeps) {
    this.#options = options;
    this.#deps = deps;
    this.#cancelTick = deps.clock.after(options.everyMs ?? EVERY_MS, () => this.#tick());
    this.#connect();
  }

  status(): ConnectorStatus {
    return this.#state.status();
  }

  close(): void {
    this.#cancelTick();
    this.#cancelRetry?.();
    this.#disconnect();
  }

  #connect(): void {
    const { clock, log } = this.#deps;
    this.#connectedAt = clock.monotonic();
    this.#receivedAt = this.#connectedAt;
    this.#connection = new AbortController();
    const subscriber: Subscriber = {
      bytesMax: MESSAGE_MAX,
      opened: () => {
        this.#isOpen = true;
        this.#state.succeeded(0);
        log.info('signal source connected', { source: this.#state.source });
      },
      received: (text) => this.#receive(text),
      ended: (reason) => this.#reconnectLater(reason),
    };
    subscribe(
      addressOf(this.#options.url, this.#cursor, clock.now() * 1000),
      subscriber,
      this.#connection.signal,
      this.#deps.proxy,
    );
  }

  #disconnect(): void {
    this.#connection?.abort();
    this.#connection = undefined;
    this.#isOpen = false;
  }

  #reconnectLater(reason: string): void {
    const { clock, random, log, metrics } = this.#deps;
    this.#disconnect();
    this.#state.failed('SIGNAL_SOURCE');
    metrics.count('errors_total', { code: 'SIGNAL_SOURCE' });
    if (this.#receivedAt - this.#connectedAt >= STABLE_MS) this.#losses = 0;
    if (this.#losses === 0) log.warn('signal source disconnected', { source: this.#state.source, reason });
    const wait = Math.min(RETRY_MS_MAX, RETRY_MS * 2 ** this.#losses);
    this.#losses += 1;
    this.#cancelRetry = clock.after(jittered(wait, random), () => this.#connect());
  }

  #receive(data: string | undefined): void {
    this.#receivedAt = this.#deps.clock.monotonic();
    let read: Post | undefined;
    try {
      if (data === undefined) throw new PresageError('INPUT_MALFORMED');
      // Most posts have no links and need not be parsed.
      if (data.includes('"uri"') || this.#cursor === undefined) read = readPost(data);
    } catch {
      this.#deps.metrics.count('errors_total', { code: 'INPUT_MALFORMED' });
    }
    if (read === undefined) return;
    this.#cursor = Math.max(this.#cursor ?? 0, read.timeUs);
    this.#newLinks += read.links.length;
    for (const url of read.links)
      if (this.#deps.concerns(url)) this.#tally.add(url, read.did, this.#receivedAt);
  }

  #tick(): void {
    const { clock } = this.#deps;
    this.#cancelTick = clock.after(this.#options.everyMs ?? EVERY_MS, () => this.#tick());
    if (this.#isOpen) {
      this.#state.succeeded(this.#newLinks);
      this.#newLinks = 0;
    }
    const mentions = this.#tally.take(clock.monotonic());
    if (mentions.length > 0) this.#deps.take(this.#state.source, mentions);
    if (this.#connection && clock.monotonic() - this.#receivedAt >= SILENCE_MS)
      this.#reconnectLater('silent');
  }
}

function addressOf(base: string, cursor: number | undefined, nowUs: number): string {
  const url = new URL(base);
  url.searchParams.set('wantedCollections', 'app.bsky.feed.post');
  url.searchParams.set('maxMessageSizeBytes', String(MESSAGE_MAX));
  if (cursor !== undefined && nowUs - cursor < MISSED_US_MAX)
    url.searchParams.set('cursor', String(cursor - OVERLAP_US));
  return url.href;
}
