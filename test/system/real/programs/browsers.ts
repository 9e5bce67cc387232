import type { Browser, Page } from 'playwright-core';
import { type HttpResponse, http } from '../../../e2e/daemon.ts';
import { launchBrowser } from '../../../support/browser.ts';
import type { Relay } from '../relay.ts';
import type { Stage } from '../stage.ts';

/** Starts Chromium. By default, it can reach only the sites of the harness. */
export async function launchChromium(stage: Stage, rule = 'EXCLUDE 127.2.*'): Promise<Browser> {
  const browser = await launchBrowser([`--host-resolver-rules=${rule}, MAP * ~NOTFOUND`]);
  stage.defer(() => browser.close());
  return browser;
}

/** Opens Chromium with a new profile. It reaches `host` through `visitor`, and can resolve no other name. */
export const openChromium = async (stage: Stage, host: string, visitor: Relay): Promise<Page> =>
  newPage(await launchChromium(stage, `MAP ${host} ${visitor.host}`), `http://${host}`);

/**
 * For a page without an icon, Chromium requests `/favicon.ico` when it is idle, so some visits would have one request
 * more than others. Blocking that URL is not enough: a request that coincides with a navigation gets through.
 */
const DECLARE_EMPTY_ICON = `addEventListener('DOMContentLoaded', () =>
  document.head?.insertAdjacentHTML('beforeend', '<link rel="icon" href="data:,">'))`;

/** Opens a page with cookies, a cache and connections of its own. */
export async function newPage(browser: Browser, baseURL: string): Promise<Page> {
  const page = await browser.newPage({ baseURL });
  page.setDefaultTimeout(90_000);
  await page.addInitScript(DECLARE_EMPTY_ICON);
  return page;
}

/** Opens a page, and returns a function that presses its button, closes it, and returns the title that this has set. */
export async function openTab(
  browser: Browser,
  baseURL: string,
  path: string,
): Promise<() => Promise<string>> {
  const page = await newPage(browser, baseURL);
  await page.goto(path, { waitUntil: 'networkidle' });
  return async () => {
    await page.getByRole('button').click();
    await page.waitForFunction('document.title.startsWith("Lazy")');
    return page.title().finally(() => page.context().close());
  };
}

/** The handler for that button. It loads a script that nothing else requests. */
export const LOAD_LAZILY = `() => import('./lazy.js').then(({ edition }) => edition, String)
  .then((text) => { document.title = 'Lazy ' + text; })`;

/** A visitor who keeps cookies, and requests only what a test names. */
export class Reader {
  readonly cookies = new Map<string, string>();
  readonly way: Relay;
  readonly #host: string;
  readonly #address: string | undefined;

  constructor(host: string, way: Relay, address?: string) {
    this.#host = host;
    this.#address = address;
    this.way = way;
  }

  get(target: string): Promise<HttpResponse> {
    return this.send('GET', target);
  }

  submit(target: string, form: Readonly<Record<string, string>>): Promise<HttpResponse> {
    const type = { 'content-type': 'application/x-www-form-urlencoded' };
    return this.send('POST', target, type, String(new URLSearchParams(form)));
  }

  async send(method: string, target: string, fields: object = {}, body = ''): Promise<HttpResponse> {
    const cookie = [...this.cookies].map((pair) => pair.join('=')).join('; ');
    const headers = { host: this.#host, accept: 'text/html', ...(cookie && { cookie }), ...fields };
    const response = await http({
      url: this.way.url + target,
      method,
      headers,
      body,
      localAddress: this.#address,
    });
    // `http` joins the lines with a comma. The comma in a date is followed by a blank.
    for (const line of response.headers['set-cookie']?.split(/,(?! )/) ?? []) {
      const [, name = '', value = ''] = /^([^=]+)=([^;]*)/.exec(line) ?? [];
      if (/; max-age=0/i.test(line)) this.cookies.delete(name);
      else this.cookies.set(name, value);
    }
    return response;
  }
}
