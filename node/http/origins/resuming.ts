import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { atMost } from '../../../protocol/core/ports/waiting.ts';
import { ArrivingBody } from '../messages/origin-body.ts';
import { cacheControlOf } from '../semantics/cache-control.ts';
import { type Fields, firstOf, withoutFields } from '../semantics/fields.ts';
import { hasEvents } from '../semantics/media-types.ts';
import { rangeIn } from '../semantics/ranges.ts';
import { CREDENTIALS, NARROWING } from '../semantics/request-fields.ts';
import { hasStrongValidator, preferredValidator } from '../semantics/validators.ts';
import { varyNames } from '../semantics/vary.ts';
import type { Routed, Send } from './attempt.ts';
import { BodyChecksum } from './body-checksum.ts';
import { type BodyOffer, BodyReader, forwardOnly, placeOf, type Sources } from './body-reader.ts';
import type { OriginResponse } from './origin.ts';
import { refusalOf } from './ranges.ts';

/**
 * Completes a body that breaks off or stalls, if its URL has several origins and one of them has the same version.
 * `pauseMs` is the silence that counts as a stall, unless the URL has an `originTimeout`.
 */
export const resuming =
  (clock: Clock, pauseMs: number, send: Send<Routed>): Send<Routed> =>
  (request) => {
    const { origins, method, body, headers, settings, signIn } = request;
    if (origins.length <= 1 || method !== 'GET' || body || signIn) return send(request);
    return send(request).then((response) => {
      const isStrong = hasStrongValidator(response.headers, response.receivedAt);
      // Resume only public responses, because a personal one may come from a link that works only once.
      if (response.body.whole || !rangeIn(response)?.end || !isStrong || !isPublic(response)) return response;
      if (mayBePersonal(request, response)) return response;
      return continuedResponse(response, {
        clock,
        headers,
        stallMs: settings.originTimeout ?? pauseMs,
        attempts: origins.length,
        isShareable: isPublic,
        isTrusted: () => request.trustsValidator?.(response.headers) === true,
        mayContinue: () => true,
        send: (fields) => send({ ...request, headers: fields }),
      });
    });
  };

function isPublic({ headers }: OriginResponse): boolean {
  const { directives } = cacheControlOf(headers);
  return !directives.has('no-store') && !directives.has('private');
}

/** Whether a passed request has a session, and the origin has not given its response to all. A repetition could renew it. */
function mayBePersonal(request: Routed, { headers }: OriginResponse): boolean {
  const { directives } = cacheControlOf(headers);
  const varying = varyNames(headers);
  const isForAll =
    ['public', 'max-age', 's-maxage'].some((name) => directives.has(name)) &&
    firstOf(headers, 'set-cookie') === undefined &&
    varying !== '*' &&
    !varying.some((name) => CREDENTIALS.has(name));
  return request.isPassed === true && !isForAll && request.headers.some(([name]) => CREDENTIALS.has(name));
}

export interface Continuation extends Pick<Sources<Buffer>, 'mayContinue'> {
  readonly clock: Clock;
  /** The fields of the first request. */
  readonly headers: Fields;
  /** Silence after which another source is tried, real ms. */
  readonly stallMs?: number;
  readonly attempts: number;
  /** Sends the request to the next source. */
  send(headers: Fields): Promise<OriginResponse>;
  isShareable(response: OriginResponse): boolean;
  /** Whether the validator still names the bytes so far. Otherwise, only a comparison can continue them. */
  isTrusted(): boolean;
}

/** Returns a response whose body outlives its origin server or parent; see `BodyReader`. */
export function continuedResponse(first: OriginResponse, how: Continuation): OriginResponse {
  const { clock, headers, stallMs, isShareable, isTrusted } = how;
  const responses = [first];
  let attempts = 0;
  let hasShortPieces = false;
  const offerOf = (response: OriginResponse): BodyOffer<Buffer> => ({
    ...response,
    readers: () => (isTrusted() ? (isShareable(response) ? 'all' : 'client') : undefined),
    read: forwardOnly(
      response.body,
      response.length,
      stallMs === undefined ? undefined : (next) => atMost(clock, stallMs, next),
    ),
    close: () => response.body.destroy(),
  });
  const sources: Sources<Buffer> = {
    // Never resume an event stream, because a new subscriber would not get the same events.
    mayContinue: (failure) => !hasEvents(first.headers) && how.mayContinue(failure),
    async next(range) {
      if (body.destroyed || attempts++ >= how.attempts) return undefined;
      const response = await how.send(
        range.length > 0 ? [...withoutFields(headers, ...NARROWING), ...range] : headers,
      );
      responses.push(response);
      if (hasShortPieces) response.body.shortenPieces?.();
      // Require a 206 or the same validator, not just an equal start: the bytes are stored under the first head.
      const isAlike =
        isShareable(response) === isShareable(first) &&
        (response.status === 206 ||
          preferredValidator(response.headers) === preferredValidator(first.headers));
      if (isAlike && !body.destroyed) return offerOf(response);
      response.body.destroy();
      throw refusalOf(response);
    },
  };
  const reader = new BodyReader(offerOf(first), placeOf(first), sources, new BodyChecksum());
  const close = (): void => {
    for (const response of responses) response.body.destroy();
  };
  const body = new ArrivingBody(reader.read(), close, () => {
    hasShortPieces = true;
    for (const response of responses) response.body.shortenPieces?.();
  });
  return { ...first, body, trailers: () => (responses.at(-1) ?? first).trailers() };
}
