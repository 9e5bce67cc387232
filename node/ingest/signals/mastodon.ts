import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import * as v from 'valibot';
import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import { type OutgoingProxy, ProxyError, requestTo } from '../../platform/outgoing-proxy.ts';
import { VERSION } from '../../platform/version.ts';
import { readWhole } from '../../platform/whole-body.ts';
import { type Connector, type ConnectorDeps, ConnectorState, jittered, type Mention } from './connector.ts';

export interface MastodonOptions {
  /** Base URL of the server, such as `https://mastodon.example`. */
  readonly server: string;
  /** Polling interval, real ms. */
  readonly everyMs?: number;
}

/** Mastodon computes trends every five minutes. */
const EVERY_MS = 300_000;
const FAILED_MS_MAX = 3_600_000;
const TIMEOUT_MS = 15_000;
/** Twenty preview cards take about 60 KB. */
const BODY_BYTES_MAX = 1 << 20;
/** Maximum page size of the API. */
const LINKS_MAX = 20;
const PAGES_MAX = 5;
const URL_MAX = 2048;
/** Days whose accounts are counted: today, which may have just begun, and the day before. */
const DAYS = 2;

/** What the last response for one page of the trends was like. */
interface Page {
  readonly etag: string | undefined;
  readonly isFull: boolean;
}

const trend = v.object({
  url: v.pipe(v.string(), v.maxLength(URL_MAX)),
  history: v.optional(v.array(v.object({ accounts: v.pipe(v.string(), v.regex(/^\d{1,12}$/)) })), []),
});

/**
 * Polls a Mastodon server for trending links with conditional requests (`GET /api/v1/trends/links`, Mastodon 3.5 and
 * later, no token needed). The strength of a link is the number of accounts that shared it today and yesterday.
 */
export function pollMastodon(
  { server, everyMs = EVERY_MS }: MastodonOptions,
  deps: ConnectorDeps,
): Connector {
  const { clock, random, log, metrics } = deps;
  const state = new ConnectorState(`mastodon:${new URL(server).host}`);
  const closing = new AbortController();
  const pages: Page[] = [];
  let cancel = (): void => undefined;

  const poll = async (): Promise<void> => {
    let wait = everyMs;
    let mentions = 0;
    try {
      for (let index = 0; index < PAGES_MAX; index++) {
        const { page, links } = await fetchTrends(server, index, pages[index], closing.signal, deps.proxy);
        pages[index] = page;
        deps.take(state.source, links);
        mentions += links.length;
        if (!page.isFull) break;
      }
      state.succeeded(mentions);
    } catch (error) {
      if (closing.signal.aborted) return;
      const code = error instanceof ProxyError ? 'SIGNAL_SOURCE' : codeOf(error, 'SIGNAL_SOURCE');
      state.failed(code);
      metrics.count('errors_total', { code });
      if (state.failuresInRow === 1) log.warn('signal source failed', { source: state.source, error });
      const retryAfterMs = error instanceof PresageError ? Number(error.data.retryAfterMs) : Number.NaN;
      wait = Math.min(
        FAILED_MS_MAX,
        Math.max(retryAfterMs || 0, everyMs * 2 ** Math.min(10, state.failuresInRow)),
      );
    }
    if (!closing.signal.aborted) cancel = clock.after(jittered(wait, random), () => void poll());
  };
  void poll();

  return {
    status: () => state.status(),
    close() {
      closing.abort();
      cancel();
    },
  };
}

async function fetchTrends(
  server: string,
  index: number,
  known: Page | undefined,
  closing: AbortSignal,
  proxy: OutgoingProxy | undefined,
) {
  const etag = known?.etag;
  const offset = index === 0 ? '' : `&offset=${index * LINKS_MAX}`;
  const signal = AbortSignal.any([closing, AbortSignal.timeout(TIMEOUT_MS)]);
  const headers = {
    accept: 'application/json',
    'user-agent': `Presage/${VERSION}`,
    ...(etag && { 'if-none-match': etag }),
  };
  // Redirects are not followed, or the server could direct requests at internal addresses.
  const request = requestTo(
    new URL(`${server}/api/v1/trends/links?limit=${LINKS_MAX}${offset}`),
    { headers, signal },
    proxy,
  );
  // After the head, errors also end the response. Without a listener, they would end the process.
  const [response] = (await once(request.on('error', () => undefined).end(), 'response')) as [
    IncomingMessage,
  ];
  if (response.statusCode !== 200) {
    response.destroy();
    if (response.statusCode === 304 && known) return { page: known, links: [] };
    const seconds = Number(response.headers['retry-after']);
    throw new PresageError('SIGNAL_SOURCE', `${server} responded with status ${response.statusCode}`, {
      ...(seconds > 0 && { retryAfterMs: seconds * 1000 }),
    });
  }
  const parsed = v.safeParse(v.array(v.unknown()), parse(await bodyOf(response)));
  if (!parsed.success) throw new PresageError('SIGNAL_SOURCE', `${server} did not return a list of links`);
  const links: Mention[] = [];
  for (const one of parsed.output.slice(0, LINKS_MAX)) {
    const link = v.safeParse(trend, one);
    if (!link.success) continue;
    const { url, history } = link.output;
    const accounts = history.slice(0, DAYS).reduce((sum, day) => sum + Number(day.accounts), 0);
    links.push({ url, strength: Math.max(1, accounts) });
  }
  const isFull = parsed.output.length >= LINKS_MAX;
  return { page: { etag: response.headers.etag, isFull }, links };
}

async function bodyOf(response: IncomingMessage): Promise<string> {
  const tooLarge = () => new PresageError('WIRE_TOO_LARGE', `the response exceeds ${BODY_BYTES_MAX} bytes`);
  return (await readWhole(response, BODY_BYTES_MAX, tooLarge)).toString('utf8');
}

function parse(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch (error) {
    throw new PresageError('SIGNAL_SOURCE', 'the response is not JSON', {}, error);
  }
}
