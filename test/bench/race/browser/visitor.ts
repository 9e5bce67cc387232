import { execFileSync } from 'node:child_process';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Browser, chromium, type Page } from 'playwright-core';
import type { FileTiming, Timings } from './plan.ts';

const VIEWPORT = { width: 1024, height: 640 };
/** Time for the process of a new tab to start, and for a loaded page to paint, ms. */
const SETTLE_MS = { tab: 150, paint: 300 };

/** Runs in the page, and yields its `Timings`. The time before the connection is the browser's own. */
const READ_TIMINGS = `(async () => {
  let paint;
  new PerformanceObserver((list) => (paint = list.getEntries().at(-1)))
    .observe({ type: 'largest-contentful-paint', buffered: true });
  for (let tries = 0; !paint && tries < 20; tries++) {
    for (const frame of [1, 2]) await new Promise(requestAnimationFrame);
    await new Promise((resolve) => setTimeout(resolve, ${SETTLE_MS.paint}));
  }
  if (!paint) throw new Error(location + ' has painted nothing');
  const [page] = performance.getEntriesByType('navigation');
  const since = (time) => Math.round(time - page.connectStart);
  const parts = performance.getEntriesByType('resource').filter(({ name }) => name.startsWith(location.origin));
  const blockers = parts.filter((one) => one.renderBlockingStatus === 'blocking' || one.name.includes('.css'));
  return {
    handshake: since(page.connectEnd),
    blocking: since(Math.max(...[page, ...blockers].map((one) => one.responseEnd))),
    paint: since(paint.startTime),
    largest: paint.element?.localName ?? '',
    load: since(page.loadEventStart),
    files: [page, ...parts].map((one) => ({
      path: new URL(one.name).pathname,
      requested: since(one.requestStart),
      firstByte: since(one.finalResponseHeadersStart || one.responseStart),
      lastByte: since(one.responseEnd),
      bytes: one.encodedBodySize,
      status: one.responseStatus,
    })),
  };
})()`;

/** Starts a Chromium that trusts one key and finds only the given hosts. Requests to others fail at once. */
export function launchBrowser(
  executablePath: string,
  keyHash: string,
  hosts: ReadonlyMap<string, string>,
): Promise<Browser> {
  const rules = [...hosts, ['*', '~NOTFOUND']].map(([host, endpoint]) => `MAP ${host} ${endpoint}`);
  const args = [
    `--host-resolver-rules=${rules}`,
    `--ignore-certificate-errors-spki-list=${keyHash}`,
    '--no-proxy-server',
    '--disable-gpu',
    '--disable-quic',
  ];
  return chromium.launch({ executablePath, args });
}

/** A person with a new browser profile. */
export class Visitor {
  readonly #tab: Page;
  readonly #heads = new Map<string, Pick<FileTiming, 'encoding' | 'cacheStatus'>>();

  static async arrive(browser: Browser): Promise<Visitor> {
    return new Visitor(await browser.newPage({ viewport: VIEWPORT }));
  }

  private constructor(tab: Page) {
    this.#tab = tab;
    tab.setDefaultTimeout(60_000);
    tab.on('response', (response) => {
      const { 'content-encoding': encoding, 'cache-status': cacheStatus } = response.headers();
      this.#heads.set(new URL(response.url()).pathname, { encoding, cacheStatus });
    });
  }

  async open(url: string, hasCookie = false): Promise<Timings> {
    if (hasCookie)
      await this.#tab.context().addCookies([{ name: 'theme', value: 'dark', url: new URL(url).origin }]);
    await sleep(SETTLE_MS.tab);
    await this.#tab.goto(url);
    return this.#timings();
  }

  /** Revalidates the page on a new connection. The browser keeps its cache and its TLS session. */
  async comeBack(): Promise<Timings> {
    execFileSync('ss', ['--kill', '--tcp', '--numeric'], { stdio: 'pipe' });
    await sleep(SETTLE_MS.tab);
    await this.#tab.reload();
    const timings = await this.#timings();
    if (timings.handshake > 0) return timings;
    throw new Error('ss --kill cannot close connections on this kernel; leave returning out of --visits');
  }

  leave(): Promise<void> {
    return this.#tab.close();
  }

  async #timings(): Promise<Timings> {
    const timings = await this.#tab.evaluate<Timings>(READ_TIMINGS);
    return { ...timings, files: timings.files.map((file) => ({ ...file, ...this.#heads.get(file.path) })) };
  }
}
