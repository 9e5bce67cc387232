import { PREVIEW_BYTES } from '../editions.ts';
import { type File, KIB, MIB, type Setup } from '../plot.ts';
import type { ThemedDraws } from './themes.ts';

const when = <T extends object>(isDrawn: boolean, part: T): Partial<T> => (isDrawn ? part : {});

export function drawSetup(draws: ThemedDraws, size: number | undefined): Setup {
  const drawnPops = draws.odds(['peers', 'parents'], 1, draws.has('origins') ? 0.35 : 0.1)
    ? draws.pick([2, 2, 3])
    : 1;
  const pops = size ?? drawnPops;
  const popMs = draws.pick([2, 2, 20, 90, 90]);
  const nearMs = draws.pick([2, 15, 60]);
  const isCutOff = draws.odds('parents', 0.4) && pops > 1;
  const isCounted = draws.odds('connections', 0.3);
  const seconds = ['spare', 'mirror', 'mirror', 'mirror', 'mirror', 'redirect', 'file host'] as const;
  return {
    pops,
    popMs,
    originMs: Array.from({ length: pops }, (_, pop) => nearMs + (pop === 0 ? 0 : popMs + 10)),
    chunkMs: draws.pick([2, 20, 250, 250]),
    ...when(isCutOff, { cutOff: pops - 1 }),
    originBytesPerMs: draws.pick([1_500, 3_000, 3_000, 6_000, 25_000, 100_000]),
    thinkMs: draws.pick([1, 10, 10, 200, 1_500]),
    keepsAlive: draws.chance(0.8),
    ...when(isCounted, { responsesPerClient: 1 }),
    ...when(draws.odds('origins', 1, 0.2), { second: draws.pick(seconds) }),
    credential: draws.pick(['x-api-key', 'x-api-key', 'authorization', 'cookie'] as const),
    limits: {
      ...when(draws.odds('limits', 0.45), { bytesPerSecond: draws.pick([256 * KIB, MIB, 4 * MIB]) }),
      ...when(draws.odds('limits', 0.7), { concurrency: draws.pick([1, 1, 1, 2, 4]) }),
      ...when(draws.odds('limits', 0.1), { requestsPerMinute: 3 }),
      ...when(draws.odds('limits', 0.1), { bytesPerHour: 12 * MIB }),
    },
    site: {
      ...when(draws.chance(0.15) && !isCutOff, { shield: 'off' as const }),
      ...when(draws.odds('parents', 0.6, 0.2), { shield: 'home' as const }),
      ...when(draws.odds('connections', 0.9, 0.5), { lifetime: '1h' as const }),
      ...when(draws.chance(0.1), { originTimeout: '10s' as const }),
      ...when(draws.chance(0.2), { harmlessHeaders: ['x-device'] as const }),
    },
    // The tables for the shipped budget take longer to set up than most plots to play.
    ...when(draws.chance(0.85), { budgetBytes: (draws.chance(0.12) ? draws.pick([48, 256]) : 2_048) * MIB }),
    ...when(draws.odds('connections', 0.75) && !isCounted, { originConnections: draws.pick([4, 8, 16]) }),
    ...when(draws.chance(0.5) && pops > 1, { audit: draws.pick([0, 1, 1, 1, 1]) }),
    ...when(draws.chance(0.5), { ownRequests: 'off' as const }),
  };
}

/** The ranges of sizes in which a PoP treats files differently, each as often as it is listed. */
const SIZES = [
  [KIB, 60 * KIB],
  [100 * KIB, MIB],
  [MIB, 3 * MIB],
  [3 * MIB, 8 * MIB],
  [8 * MIB, 12 * MIB],
  [8 * MIB, 12 * MIB],
  [12 * MIB, 24 * MIB],
  [24 * MIB, 200 * MIB],
] as const;

export function drawFile(draws: ThemedDraws, setup: Setup): File {
  const { second, credential } = setup;
  const [least, most] = draws.pick(
    draws.odds(['downloads', 'connections', 'changes', 'breaks'], 0.7) ? SIZES.slice(4) : SIZES,
  );
  const size = draws.between(least, most);
  // A huge file in one piece would take most of the time of a run.
  const isOdd = (chance: number) => draws.chance(size > 24 * MIB ? chance / 20 : chance);
  const isElsewhere = second === 'redirect' || second === 'file host';
  const place = draws.pick<File['place']>(
    second === 'mirror'
      ? ['own', 'second', 'second', 'both', 'both']
      : isElsewhere
        ? ['own', 'second']
        : ['own'],
  );
  const audiences: File['audience'][] = [
    'private',
    'hidden',
    ...(isOdd(1) ? (['varied'] as const) : []),
    // The manual says that a marker trusts the ETag of a response to a request with a cookie.
    ...(credential === 'cookie' ? [] : (['keyed', 'keyed'] as const)),
    ...(size > 2 * PREVIEW_BYTES ? (['preview', 'preview'] as const) : []),
    ...(place === 'both' ? (['hidden', 'hidden', 'hidden'] as const) : []),
  ];
  const strong = draws.odds('changes', 0.6) ? 'kept' : draws.odds('origins', 0.5, 0.25) ? 'date' : 'strong';
  const stated = draws.chance(draws.has('origins', 'downloads') ? 0.6 : 0.8) ? 3_600 : draws.pick([1, 1, 10]);
  // No credential reaches another host.
  const hasMembers = draws.odds('members', 0.9, place === 'both' ? 0.4 : 0.05) && place !== 'second';
  return {
    size,
    extension: draws.pick(['zip', 'zip', 'mp4']),
    validator: isOdd(draws.has('origins', 'parents') ? 0.3 : 0.15)
      ? draws.pick(['weak', 'unquoted', 'unquoted', 'none'])
      : strong,
    lifetime: draws.odds('connections', 0.5, 0.1)
      ? 'unstated'
      : draws.odds('parents', 0.3, 0.03)
        ? 'no-store'
        : stated,
    hasRanges: !isOdd(0.06),
    isChunked: isOdd(0.06),
    grows: draws.chance(0.15),
    audience: hasMembers ? draws.pick(audiences) : 'public',
    place,
  };
}
