import { PassThrough } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { OriginBody } from '../messages/origin-body.ts';
import { cacheControlOf } from '../semantics/cache-control.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { type ByteRange, rangeIn } from '../semantics/ranges.ts';
import { NARROWING } from '../semantics/request-fields.ts';
import { ifRangeMatches, preferredValidator } from '../semantics/validators.ts';
import type { Routed, Send } from './attempt.ts';
import type { OriginResponse } from './origin.ts';

/**
 * Completes a body that breaks off or stalls, if its URL has several origins and one of them has the same version.
 * `pauseMs` is the silence that counts as a stall, unless the URL has an `originTimeout`.
 */
export const resuming =
  (clock: Clock, pauseMs: number, send: Send<Routed>): Send<Routed> =>
  (request) => {
    const { origins, method, body, headers, settings, signIn } = request;
    if (origins.length <= 1 || method !== 'GET' || body || signIn) return send(request);
    const whole = headers.filter(([name]) => !NARROWING.has(name));
    return send(request).then((response) =>
      resumable(response, {
        clock,
        pauseMs: settings.originTimeout ?? pauseMs,
        attempts: origins.length,
        send: (range) => send({ ...request, headers: [...whole, ...range] }),
      }),
    );
  };

interface Resumption {
  readonly clock: Clock;
  /** Silence that counts as a stall, real ms. */
  readonly pauseMs: number;
  readonly attempts: number;
  /** Repeats the request with these further fields. */
  send(range: Fields): Promise<OriginResponse>;
}

/** Returns the response with a body that continues by ranges after a failure, if that is safe. */
export function resumable(
  response: OriginResponse,
  { clock, pauseMs, attempts, send }: Resumption,
): OriginResponse {
  const { headers, receivedAt } = response;
  const range = rangeIn(response);
  const validator = preferredValidator(headers) ?? '';
  const { directives } = cacheControlOf(headers);
  // A personal response may be due to a link that works only once.
  const isPersonal = directives.has('no-store') || directives.has('private');
  if (!range?.end || isPersonal || !ifRangeMatches(validator, headers, receivedAt)) return response;
  let source = response.body;
  let attemptsLeft = attempts;
  const body = new PassThrough().on('error', ignore).once('close', () => source.destroy());

  async function restFrom(start: number, end: number): Promise<OriginBody | undefined> {
    if (body.destroyed || attemptsLeft-- <= 0) return undefined;
    const rest = await send([
      ['range', `bytes=${start}-${end - 1}`],
      ['if-range', validator],
    ]).then(undefined, ignore);
    if (rest && !body.destroyed && continues(rest, response, start)) return rest.body;
    rest?.body.destroy();
    return undefined;
  }

  async function* pieces({ start, end }: ByteRange): AsyncGenerator<Buffer> {
    let reader: AsyncIterator<Buffer> = source[Symbol.asyncIterator]();
    for (let at = start; at < end; ) {
      const next = reader.next();
      const isLate = !(await arrives(next, pauseMs, clock));
      const rest = isLate ? await restFrom(at, end) : undefined;
      if (rest) {
        source.destroy();
        [source, reader] = [rest, rest[Symbol.asyncIterator]()];
        continue;
      }
      // Without a replacement, a slow origin keeps its chance, and a failure reaches the caller.
      const { done, value } = await next;
      if (done) return;
      at += value.length;
      // Only a body that is read to its end leaves the connection usable.
      if (at === end) await reader.next().catch(ignore);
      yield value;
    }
  }
  pipeline(pieces(range), body).catch(ignore);
  return { ...response, body };
}

/** Whether a promise is fulfilled within `ms`. */
function arrives(promise: Promise<unknown>, ms: number, clock: Clock): Promise<boolean> {
  const { promise: result, resolve } = Promise.withResolvers<boolean>();
  const cancel = clock.after(ms, () => resolve(false));
  promise.then(
    () => resolve(true),
    () => resolve(false),
  );
  return result.finally(cancel);
}

/** Whether `rest` has the bytes of `first` from the offset `at` on. Some origins ignore If-Range. */
export function continues(rest: OriginResponse, first: OriginResponse, at: number): boolean {
  const [own, whole] = [rangeIn(rest), rangeIn(first)];
  const isSame = (name: string) => firstOf(rest.headers, name) === firstOf(first.headers, name);
  const isRest = own?.start === at && own.end === whole?.end && own.size === whole.size;
  const isVersion =
    isSame('etag') && (firstOf(first.headers, 'etag') !== undefined || isSame('last-modified'));
  return isRest && rest.length === own.end - at && isVersion && isSame('content-encoding');
}

const ignore = (): undefined => undefined;
