import { ACTIONS } from './actions.ts';
import { followCursor } from './cursor.ts';
import { confirmAction } from './dialog.ts';
import { display } from './display.ts';
import { byId, valuesOf } from './dom.ts';
import { SECOND } from './format.ts';
import { drawPage, main } from './page.ts';
import { invalidate, query, updates } from './query.ts';
import { setToken } from './rpc.ts';
import { followRequests, togglePause } from './tail.ts';

const exactButton = byId('exact', HTMLButtonElement);

function refresh(): void {
  invalidate();
  drawPage();
}

function openAddress(): void {
  const token = /^#token=(.+)/.exec(location.hash)?.[1];
  if (token) {
    setToken(token);
    // Otherwise the token would end up in bookmarks and screenshots.
    history.replaceState(null, '', '#/');
  }
  display.cursor = undefined;
  refresh();
}

function search(text: string): void {
  const isPop = query('overview', {}).result?.pops.some(({ name }) => name === text);
  location.hash = `#/${isPop ? 'pop' : 'resource'}/${encodeURIComponent(text)}`;
}

async function act({ action: name = '', subject }: DOMStringMap): Promise<void> {
  const overview = query('overview', {}).result;
  const resource = main.querySelector<HTMLElement>('[data-resource]')?.dataset.resource;
  const action = overview && ACTIONS[name]?.(subject ?? resource ?? '', overview);
  if (!action || !(await confirmAction(action))) return;
  if (location.hash === action.next) refresh();
  else location.hash = action.next;
}

function showExactTimes(isExact: boolean): void {
  display.exactTimes = isExact;
  drawPage();
}

addEventListener('hashchange', () => {
  openAddress();
  main.focus();
  scrollTo(0, 0);
});
addEventListener('click', ({ target }) => {
  if (target instanceof HTMLElement && target.dataset.action) void act(target.dataset);
  if (!(target instanceof HTMLElement) || target.id !== 'pause') return;
  togglePause();
  drawPage();
});
addEventListener('submit', (event) => {
  event.preventDefault();
  if (!(event.target instanceof HTMLFormElement)) return;
  const { text = '' } = valuesOf(event.target);
  if (event.target.id === 'find') search(text);
  else if (event.target.id === 'tail') {
    followRequests(valuesOf(event.target));
    drawPage();
  } else if (event.target.id === 'unlock') {
    setToken(text);
    refresh();
  }
});
addEventListener('change', ({ target }) => {
  if (!(target instanceof HTMLSelectElement)) return;
  if (target.id === 'site-range') display.siteSpanMs = Number(target.value);
  else if (target.id === 'top-range') display.topSpanMs = Number(target.value);
  else if (target.id === 'range') {
    display.spanMs = Number(target.value);
    sessionStorage.setItem('span', target.value);
  }
  drawPage();
});
addEventListener('input', ({ target }) => {
  if (!(target instanceof HTMLInputElement) || target.id !== 'site-filter') return;
  // Each text is a call to all PoPs, so the next regular drawing picks it up.
  display.siteFilter = target.value.trim();
});
addEventListener('keydown', (event) => {
  if (event.key !== '/' || document.activeElement?.matches('input, select')) return;
  event.preventDefault();
  byId('search', HTMLInputElement).focus();
});
byId('skip', HTMLElement).addEventListener('click', (event) => {
  // The fragment selects the view, so it must not change.
  event.preventDefault();
  main.focus();
});
exactButton.addEventListener('click', () => {
  exactButton.ariaPressed = String(!display.exactTimes);
  showExactTimes(!display.exactTimes);
});
addEventListener('beforeprint', () => showExactTimes(true));
addEventListener('afterprint', () => showExactTimes(exactButton.ariaPressed === 'true'));

display.spanMs = Number(sessionStorage.getItem('span') ?? display.spanMs);
updates.addEventListener('change', drawPage);
followCursor(drawPage);
setInterval(drawPage, SECOND);
openAddress();
