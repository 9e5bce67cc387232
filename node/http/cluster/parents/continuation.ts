import { coded, PresageError } from '../../../../protocol/core/errors.ts';
import { BodyChecksum } from '../../fills/body-checksum.ts';
import { rangeField } from '../../fills/slices/origin-ranges.ts';
import { ArrivingBody } from '../../messages/origin-body.ts';
import type { OriginResponse } from '../../origins/origin.ts';
import { continues } from '../../origins/resuming.ts';
import { type Fields, firstOf, withoutFields } from '../../semantics/fields.ts';
import { hasEvents } from '../../semantics/media-types.ts';
import { rangeIn } from '../../semantics/ranges.ts';
import { NARROWING } from '../../semantics/request-fields.ts';
import { ifRangeMatches, preferredValidator } from '../../semantics/validators.ts';

/** Fields in which a repeated response must equal the first, because its bytes are stored under those of the first. */
const IDENTIFYING = ['etag', 'last-modified', 'content-encoding', 'content-range', 'content-length'];
/** Two parents and the origin. */
const SOURCES_MAX = 3;

export interface Continuation {
  /** The fields of the first request. */
  readonly headers: Fields;
  /** Sends a request to the next source. */
  send(headers: Fields): Promise<OriginResponse>;
  /** Whether the PoPs that have sent bytes so far are still allowed to. */
  isTrusted(): boolean;
}

/**
 * Returns a parent's response with a body that outlives that parent. With a strong validator, the rest is requested as a
 * range. Without one, or after a revocation, the request is repeated, and the new body must begin with the old bytes.
 */
export function continued(first: OriginResponse, { headers, send, isTrusted }: Continuation): OriginResponse {
  let current = first;
  let at = 0;
  let seen = new BodyChecksum();

  async function replace(fields: Fields): Promise<void> {
    current.body.destroy();
    current = await send(fields);
    if (body.destroyed) throw new PresageError('CANCELLED');
  }

  async function* rest(): AsyncGenerator<Buffer> {
    const range = rangeIn(first);
    const validator = preferredValidator(first.headers) ?? '';
    const isRanged = range && isTrusted() && ifRangeMatches(validator, first.headers, first.receivedAt);
    if (isRanged) {
      const missing = rangeField({ start: range.start + at, end: range.end });
      await replace([...withoutFields(headers, ...NARROWING), missing, ['if-range', validator]]);
      if (continues(current, first, range.start + at)) return yield* current.body;
    }
    // An origin that ignores ranges has already sent all.
    if (!isRanged || !areAlike(current, first)) await replace(headers);
    if (!areAlike(current, first)) throw new PresageError('ORIGIN_CHANGED');
    const earlier = seen;
    seen = new BodyChecksum();
    yield* earlier.skippedIn(current.body, (piece) => seen.add(piece));
  }

  async function* pieces(): AsyncGenerator<Buffer> {
    for (let source = 1; ; source++) {
      try {
        for await (const piece of source === 1 ? first.body : rest()) {
          seen.add(piece);
          at += piece.length;
          yield piece;
        }
        return;
      } catch (thrown) {
        const error = coded(thrown, 'ORIGIN_UNREACHABLE');
        current.body.destroy();
        if (/^(?:ORIGIN_|CANCELLED)/.test(error.code)) throw error;
        // A new subscriber would not get the same events.
        if (source === SOURCES_MAX || seen.length < at || hasEvents(first.headers))
          throw new PresageError('ORIGIN_UNREACHABLE', 'the parent has failed during the response');
      }
    }
  }

  const body = new ArrivingBody(pieces(), () => current.body.destroy());
  return { ...first, body, trailers: () => current.trailers() };
}

const areAlike = (a: OriginResponse, b: OriginResponse): boolean =>
  a.status === b.status && IDENTIFYING.every((name) => firstOf(a.headers, name) === firstOf(b.headers, name));
