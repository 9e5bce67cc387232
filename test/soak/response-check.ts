import { bodyOf } from './site.ts';

export interface Expectation {
  readonly id: number;
  /** Oldest version that the PoP could serve when the request was sent. It is also the one in If-None-Match. */
  readonly oldest: number;
  readonly kind: 'plain' | 'range' | 'conditional';
}

/** First byte of range requests. */
export const RANGE_START = 500;

/** Returns the fault of a complete response, if it has one. */
export function faultOf(
  { id, oldest, kind }: Expectation,
  status: number,
  etag: string,
  body: Buffer,
): string | undefined {
  const allowed = { plain: 200, range: 206, conditional: 304 }[kind];
  if (status !== 200 && status !== allowed)
    return `status ${status} ${/"code":"(\w+)"/.exec(body.toString())?.[1] ?? ''}`.trim();
  const version = Number(/^"(\d+)"$/.exec(etag)?.[1]);
  if (version < oldest) return 'stale response';
  const isRight =
    status === 304
      ? version === oldest
      : body.equals(bodyOf(id, version).subarray(status === 206 ? RANGE_START : 0));
  return isRight ? undefined : 'wrong body';
}
