import type { IncomingMessage } from 'node:http';
import { attempt } from '../../../protocol/core/attempt.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import type { PurgeToken } from '../../../protocol/purge/invalidation/tokens.ts';
import {
  type Allowance,
  MARK_DIGITS,
  type PreloadLimits,
} from '../../../protocol/replication/preload/allowance.ts';
import { ListReader } from '../../../protocol/replication/preload/list.ts';
import { parseDuration } from '../../config/units.ts';
import { FairQueue } from '../../platform/fair-queue.ts';
import { readBody } from '../rpc/body.ts';
import type { CallContext } from '../rpc/methods/method.ts';
import {
  type PreloadMethodNeeds,
  preloadCancel,
  preloadFiles,
  preloadList,
  preloadShow,
  preloadStart,
} from '../rpc/methods/preload.ts';
import type { PreloadProgress } from '../rpc/results/preload-progress.ts';
import { parametersOf } from './parameters.ts';
import type { RemoteRequest } from './request.ts';

// Preloads over HTTP, for pipelines that have a token and no key to the cluster. Each route calls an RPC method with the
// token's `Allowance`, which keeps it within its site and its limits.
//
// A job sends `POST /preloads?wait=10m` with the name of an image. The response has 200 once all PoPs have confirmed it. So the
// exit code of `curl --fail` is that of `presage preload --wait`.

const BODY_BYTES_MAX = 8 * 1024 * 1024;
const POLL_MS = 250;
/** Requests of one token that may be open. Their lists are read one after the other, so that its limits hold. */
const OPEN_MAX = 32;
const ROUTE = /^\/preloads(?:\/([^/]+)(\/files)?)?$/;

export const isForPreloads = ({ target }: RemoteRequest): boolean => ROUTE.test(target.replace(/\?.*/s, ''));

export type PreloadToken = PurgeToken & { readonly preloads: PreloadLimits };

interface Reply {
  readonly status: number;
  readonly body: object;
}

export class PreloadRoutes {
  readonly #daemon: PreloadMethodNeeds & { readonly clock: Clock };
  /** By the hash of a token, while it has requests. */
  readonly #open = new Map<string, { count: number; readonly starts: FairQueue }>();

  constructor(daemon: PreloadMethodNeeds & { readonly clock: Clock }) {
    this.#daemon = daemon;
  }

  /** `authenticate` is called again while a request waits, so that a revocation ends it. */
  async reply(
    request: RemoteRequest,
    message: IncomingMessage,
    authenticate: () => PreloadToken,
    signal: AbortSignal,
  ): Promise<Reply> {
    const { sha256, site, preloads: limits } = authenticate();
    const allowance: Allowance = { ...limits, site, mark: sha256.slice(0, MARK_DIGITS) };
    const open = this.#open.getOrInsertComputed(sha256, () => ({ count: 0, starts: new FairQueue(1) }));
    if (open.count >= OPEN_MAX)
      throw new PresageError('PURGE_RATE', `this token has ${OPEN_MAX} open requests`, {
        remedy: 'Try again when one of them has ended.',
      });
    open.count += 1;
    try {
      const body = await readBody(message, BODY_BYTES_MAX);
      // The connection is silent while the PoPs work.
      message.socket.setTimeout(0).setKeepAlive(true, 30_000);
      return await this.#route(request, body, { signal, allowance }, open.starts, authenticate);
    } finally {
      if (--open.count === 0) this.#open.delete(sha256);
    }
  }

  async #route(
    { method, target, headers }: RemoteRequest,
    body: string,
    context: CallContext,
    starts: FairQueue,
    authenticate: () => unknown,
  ): Promise<Reply> {
    const daemon = this.#daemon;
    const url = new URL(target, 'http://api');
    const [, id, files] = ROUTE.exec(url.pathname) ?? [];
    const { wait, ...query } = parametersOf(url.searchParams);
    const waitMs = wait === undefined ? undefined : durationOf('wait', wait);
    const ok = (result: object): Reply => ({ status: 200, body: result });
    const settled = async (given: string): Promise<Reply> => {
      const show = () => preloadShow.call({ id: given }, daemon, context);
      const endsAt = daemon.clock.monotonic() + (waitMs ?? 0);
      let progress = await show();
      while (progress.state === 'copying' && daemon.clock.monotonic() < endsAt && !context.signal.aborted) {
        await sleep(daemon.clock, POLL_MS);
        authenticate();
        progress = await show();
      }
      return { status: waitMs === undefined ? 200 : statusOf(progress), body: progress };
    };
    if (method === 'GET' && id === undefined) return ok(await preloadList.call({}, daemon, context));
    if (method === 'GET' && files)
      return ok(await preloadFiles.call({ id, cursor: Number(query.cursor ?? 0) }, daemon, context));
    if (method === 'GET' && id !== undefined) return settled(id);
    if (method === 'DELETE' && id !== undefined && !files)
      return ok(await preloadCancel.call({ id }, daemon, context));
    if (method !== 'POST' || id !== undefined)
      throw new PresageError('RPC_METHOD', 'expected POST or GET /preloads, or GET or DELETE /preloads/ID');
    const isJson = /^application\/json/i.test(headers.get('content-type') ?? '');
    const params = { ...(isJson ? jsonOf(body) : sourceOf(body, query.base)), ...paramsOf(query) };
    const turn = Promise.withResolvers<void>();
    const claim = starts.claim('', turn.resolve);
    const begun = await turn.promise
      .then(() => preloadStart.call(params, daemon, context))
      .finally(claim.release);
    if (waitMs === undefined) return ok(begun);
    return begun.started ? settled(begun.id) : { status: 507, body: begun };
  }
}

const statusOf = ({ state }: PreloadProgress): number =>
  state === 'confirmed' ? 200 : state === 'copying' ? 504 : 409;

function jsonOf(body: string): object {
  const params: unknown = attempt(() => JSON.parse(body));
  if (typeof params === 'object' && params !== null) return params;
  throw new PresageError('RPC_PARAMS', 'the body is no JSON object');
}

/** One word is what `presage preload` takes as its argument, and more is a list. */
function sourceOf(body: string, base: string | undefined): object {
  if (base === undefined && /^[^\s#]+$/.test(body.trim())) return { index: body.trim() };
  const reader = new ListReader('line ', base?.replace(/\/?$/, '/'));
  return { files: body.split(/\r\n?|\n/).flatMap((line) => reader.read(line) ?? []) };
}

function paramsOf({ keep, region, base, ...unknown }: Readonly<Record<string, string>>): object {
  const [name] = Object.keys(unknown);
  if (name !== undefined)
    throw new PresageError('RPC_PARAMS', `${name}: unknown parameter; expected wait, keep, region or base`);
  return { ...(keep !== undefined && { keepMs: durationOf('keep', keep) }), ...(region && { region }) };
}

function durationOf(name: string, text: string): number {
  const ms = attempt(() => parseDuration(text));
  if (ms === undefined)
    throw new PresageError('RPC_PARAMS', `${name}=${text}: expected a duration with its unit, such as 10m`);
  return ms;
}
