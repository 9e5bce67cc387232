import type { Lack } from '../../platform/memory.ts';
import type { Load } from '../messages/served-connection.ts';

// Making new requests wait frees nothing that earlier ones hold. If memory runs out nevertheless, connections must close.
//
// One network has opened 2,000 connections and reads nothing, beside 300 slow browsers. Once memory is exhausted, that network
// loses as much as is lacking, and no other network loses any. Only if memory still grows do the browsers lose connections, the
// largest first. Within a network, and among small ones, connections with a write go last.

/** Connections that are never closed, because so few cannot be the cause of a lack of memory. */
const TOLERATED = 16;
/** Share of its allowance up to which the writes of a network go last. One open POST must not shield all else that it holds. */
const WRITERS_SHARE = 1 / 16;

/**
 * Returns the connections to close. `networks` lists those of each network, oldest first. While memory is only exhausted, a
 * network keeps `allowedBytes`.
 */
export function toShed<Held extends Load>(
  networks: readonly (readonly Held[])[],
  lack: Lack,
  allowedBytes: number,
): Held[] {
  const ranked = networks.flatMap((own) => {
    let upTo = 0;
    return own
      .toSorted((a, b) => Number(b.hasWrite) - Number(a.hasWrite))
      .map((held) => {
        upTo += held.bytes;
        return { held, upTo, isAllowed: upTo <= allowedBytes };
      });
  });
  const isLast = ({ held, upTo }: (typeof ranked)[number]) =>
    Number(held.hasWrite && upTo <= WRITERS_SHARE * allowedBytes);
  ranked.reverse().sort((a, b) => isLast(a) - isLast(b) || b.upTo - a.upTo);
  const shed: Held[] = [];
  let freed = 0;
  for (const [at, { held, isAllowed }] of ranked.entries()) {
    const isTolerated = isAllowed && at >= ranked.length - TOLERATED;
    if (isTolerated || freed >= (isAllowed ? lack.criticalBytes : lack.exhaustedBytes)) break;
    shed.push(held);
    freed += held.bytes;
  }
  return shed;
}
