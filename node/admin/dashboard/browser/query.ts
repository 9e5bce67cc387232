import type { Api } from '../api.ts';
import { html, type MarkupContent } from './markup.ts';
import { note } from './parts.ts';
import { call, RpcError } from './rpc.ts';

/** Interval between two calls of each method, ms. Most of them query all PoPs. */
const INTERVALS_MS = {
  overview: 2_000,
  history: 5_000,
  changes: 5_000,
  sites: 5_000,
  gain: 10_000,
  top: 5_000,
  tail: 500,
  checks: 10_000,
  spread: 5_000,
  purges: 10_000,
  explain: 5_000,
  'release.list': 2_000,
  'release.show': 2_000,
};
type Readable = keyof typeof INTERVALS_MS;

/** A call that is repeated while a view reads it. */
export interface RpcQuery<Result> {
  /** The last result, which stays if later calls fail. */
  result?: Result;
  /** When the result arrived, on the browser's clock. */
  receivedAt?: number;
  /** Set if the last call failed. */
  error?: unknown;
  dueAt: number;
}

/** By method and parameters. */
const queries = new Map<string, RpcQuery<unknown>>();

/** Sends `change` whenever a call has ended. */
export const updates = new EventTarget();

/** Returns the latest state of a call, and repeats the call in the background if it is due. */
export function query<M extends Readable>(method: M, params: Api[M]['params']): RpcQuery<Api[M]['result']> {
  const key = JSON.stringify([method, params]);
  const state = (queries.get(key) ?? { dueAt: 0 }) as RpcQuery<Api[M]['result']>;
  queries.set(key, state);
  // A hidden tab shows only its title.
  if (performance.now() < state.dueAt || (document.hidden && method !== 'overview')) return state;
  state.dueAt = Number.POSITIVE_INFINITY;
  void call(method, params)
    .then(
      (result) => ({ result, receivedAt: Date.now(), error: undefined }),
      (error: unknown) => ({ error }),
    )
    .then((outcome) => {
      Object.assign(state, outcome, { dueAt: performance.now() + INTERVALS_MS[method] });
      updates.dispatchEvent(new Event('change'));
    });
  return state;
}

/** Makes all calls due, such as after an action. */
export function invalidate(): void {
  for (const state of queries.values()) state.dueAt = 0;
}

/** Shows the result of a query, or why there is none. One slow or failing call thus delays only its own section. */
export function whenLoaded<Result>(
  { result, error }: RpcQuery<Result>,
  show: (result: Result) => MarkupContent,
): MarkupContent {
  if (error instanceof RpcError)
    return html`<p class="warning">This part is not available: ${error.message}</p>`;
  return result === undefined ? html`<div aria-busy="true">${note('Loading…')}</div>` : show(result);
}
