import { PassThrough } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { firstOf } from '../semantics/fields.ts';
import { policyOf } from '../semantics/policy.ts';
import { type ByteRange, rangeIn } from '../semantics/ranges.ts';
import { NARROWING } from '../semantics/request-fields.ts';
import type { Routed, Send } from './attempt.ts';
import type { OriginResponse } from './origin.ts';

/** Completes a body that breaks off, if its URL has several origins and one of them has the same version. */
export const resuming =
  (send: Send<Routed>): Send<Routed> =>
  (request) =>
    request.origins.length > 1 && request.method === 'GET' && !request.body
      ? send(request).then((response) => resumable(send, request, response))
      : send(request);

function resumable(send: Send<Routed>, request: Routed, response: OriginResponse): OriginResponse {
  const range = rangeIn(response);
  const etag = firstOf(response.headers, 'etag');
  const { directives } = policyOf(response.headers);
  // A personal response may be due to a link that works only once.
  if (!range || !etag?.startsWith('"') || directives.has('no-store') || directives.has('private'))
    return response;
  const fields = request.headers.filter(([name]) => !NARROWING.has(name));
  let source = response.body;
  const body = new PassThrough().on('error', ignore).once('close', () => source.destroy());

  async function* pieces({ start, end }: ByteRange, validator: string): AsyncGenerator<Buffer> {
    for (let at = start, attempts = request.origins.length; ; attempts--) {
      try {
        for await (const piece of source as AsyncIterable<Buffer>) {
          at += piece.length;
          yield piece;
        }
        return;
      } catch (error) {
        if (at === end) return;
        if (body.destroyed || request.signal?.aborted || attempts === 0) throw error;
        const rest = await send({
          ...request,
          headers: [...fields, ['range', `bytes=${at}-${end - 1}`], ['if-range', validator]],
        });
        source = rest.body;
        if (!body.destroyed && continues(rest, response, at)) continue;
        source.destroy();
        throw error;
      }
    }
  }
  pipeline(pieces(range, etag), body).catch(ignore);
  return { ...response, body };
}

/** Whether `rest` has the bytes of `first` from the offset `at` on. Some origins ignore If-Range. */
function continues(rest: OriginResponse, first: OriginResponse, at: number): boolean {
  const [own, whole] = [rangeIn(rest), rangeIn(first)];
  const isSame = (name: string) => firstOf(rest.headers, name) === firstOf(first.headers, name);
  const isRest = own?.start === at && own.end === whole?.end && own.size === whole.size;
  return isRest && rest.length === own.end - at && isSame('etag') && isSame('content-encoding');
}

const ignore = (): void => undefined;
