import type { Overview } from '../api.ts';
import { changesView } from './changes-view.ts';
import { clusterView } from './cluster-view.ts';
import { display } from './display.ts';
import { byId, render } from './dom.ts';
import { html, type Markup, type MarkupContent } from './markup.ts';
import { time } from './parts.ts';
import { popView } from './pop-view.ts';
import { purgesView } from './purges-view.ts';
import { query } from './query.ts';
import { resourceView } from './resource-view.ts';
import { hasToken, RpcError } from './rpc.ts';
import { sitesView, siteView } from './sites-view.ts';
import { tailView } from './tail.ts';
import { topView } from './top.ts';

const VIEWS = new Map<string, (overview: Overview, subject: string) => MarkupContent>([
  ['sites', sitesView],
  ['site', siteView],
  ['urls', topView],
  ['live', tailView],
  ['pop', popView],
  ['resource', resourceView],
  ['purges', purgesView],
  ['changes', changesView],
]);

export const main = byId('main', HTMLElement);

/** Draws the view of the current address from the latest data. */
export function drawPage(): void {
  const { result: overview, receivedAt = 0, error } = hasToken() ? query('overview', {}) : {};
  const isLocked = !hasToken() || (error instanceof RpcError && error.code === 'RPC_UNAUTHORISED');
  const failure = error !== undefined && !isLocked ? describe(error, overview?.name) : undefined;
  const [, view = '', ...subject] = location.hash.split('/');
  if (isLocked) render(main, tokenForm());
  else if (!overview) render(main, html`<section aria-busy="true"><h1>Loading…</h1></section>`);
  else {
    const { name, now, version } = overview;
    document.body.classList.toggle('read-only', overview.readOnly === true);
    display.clockOffsetMs = now - receivedAt;
    render(main, html`${(VIEWS.get(view) ?? clusterView)(overview, decode(subject.join('/')))}`);
    render(byId('source', HTMLElement), html`As ${name} sees it, ${time(now)}. Presage ${version}`);
  }
  render(byId('banner', HTMLElement), html`${failure && banner(failure, overview)}`);
  document.title = `${failure ?? main.querySelector('h1')?.textContent ?? 'Loading…'} – Presage`;
  for (const link of document.querySelectorAll<HTMLAnchorElement>('nav a'))
    link.ariaCurrent = link.hash === `#/${view}` ? 'page' : null;
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

const describe = (error: unknown, name = 'The daemon'): string =>
  error instanceof RpcError ? `${name} reports an error: ${error.message}.` : `${name} does not respond.`;

/** The age is outside the alert, or screen readers would repeat the alert every second. */
const banner = (failure: string, last: Overview | undefined): Markup => html`<p class="banner">
  <b role="alert">${failure}</b> ${last && html`Last update: ${time(last.now)}.`}
  This page keeps trying. The dashboard of any other PoP shows the same cluster.</p>`;

const tokenForm = (): Markup => html`<form id="unlock" class="token">
  <h1>${hasToken() ? 'The daemon does not accept this token.' : 'This page needs the daemon’s token.'}</h1>
  <p class="soft">Run <code>presage dashboard</code> on the PoP and open its link, or paste the token here.</p>
  <input name="text" type="password" required autocomplete="off" aria-label="Token"><button>Open</button>
</form>`;
