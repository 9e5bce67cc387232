import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { PRODUCT } from '../semantics/client-headers.ts';
import { firstOf } from '../semantics/fields.ts';
import { type Attempt, isRepeatable, type Send } from './attempt.ts';
import { discard } from './bodies.ts';
import { type OriginResponse, OWN_NETWORK } from './origin.ts';

/** How long a server gets no Sec-Purpose after it has refused that, real ms. */
const REMEMBERED_MS = 3_600_000;
const REMEMBERED_MAX = 4_096;

/**
 * Cloudflare takes `Sec-Purpose: prefetch` for the guess of a browser, and responds with 503 unless it has the file.
 * This repeats a background request without the field. A 503 from any other server is final.
 */
export function withoutRefusedPurpose(clock: Clock, send: Send): Send {
  /** Monotonic ms. */
  const refusesUntil = new BoundedMap<string, number>(REMEMBERED_MAX);
  async function fetch(attempt: Attempt): Promise<OriginResponse> {
    const server = `${attempt.server.url} ${attempt.host}`;
    if (clock.monotonic() >= (refusesUntil.get(server) ?? 0)) {
      const response = await send(attempt);
      if (response.status !== 503 || !isFromCloudflare(response)) return response;
      discard(response);
      refusesUntil.set(server, clock.monotonic() + REMEMBERED_MS);
    }
    return send({ ...attempt, headers: attempt.headers.filter(([name]) => name !== 'sec-purpose') });
  }
  return (attempt) => (isBackground(attempt) ? fetch(attempt) : send(attempt));
}

/** A request on behalf of a peer has that peer's network. */
const isBackground = (attempt: Attempt): boolean =>
  firstOf(attempt.headers, 'sec-purpose') !== undefined &&
  ((attempt.network ?? OWN_NETWORK) === OWN_NETWORK ||
    firstOf(attempt.headers, 'user-agent')?.endsWith(PRODUCT) === true) &&
  isRepeatable(attempt);

const isFromCloudflare = ({ headers }: OriginResponse): boolean =>
  headers.some(([name, value]) => name.startsWith('cf-') || (name === 'server' && value === 'cloudflare'));
