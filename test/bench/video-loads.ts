import type { LoggedRequest } from '../../node/cli/simulation/trace.ts';
import { seededRandom } from '../../protocol/core/ports/random.ts';

const START_MS = Date.UTC(2026, 0, 5);

export interface Followers {
  readonly videos: number;
  readonly extension: string;
  /** Size of each file, and how much of it the followers read, bytes. */
  readonly size: number;
  readonly watched: number;
  /** Share of the files that get a follower. */
  readonly share: number;
  /** Clients of a file at each PoP, within ten seconds. Default: 1. */
  readonly viewers?: number;
  /** Time from the first client of `p0` to that of `p1`, s. */
  readonly lagS: number;
}

/** A client of `p0` reads each new file to its end. Later, one of `p1` may open it. */
export function followers({
  videos,
  extension,
  size,
  watched,
  share,
  viewers = 1,
  lagS,
}: Followers): LoggedRequest[] {
  return Array.from({ length: videos }, (_, video) => {
    const first = { at: START_MS + 20_000 * video, key: `/${video}.${extension}`, range: { start: 0, size } };
    const follower = { ...first, at: first.at + 1_000 * lagS, client: `${video}.p1`, bytes: watched };
    const isFollowed = (video * 0.618_034) % 1 < share;
    return [{ ...first, client: `${video}.p0`, bytes: size }, ...(isFollowed ? [follower] : [])].flatMap(
      (request) =>
        Array.from({ length: viewers }, (_unused, viewer) => ({
          ...request,
          at: request.at + Math.floor((10_000 * viewer) / viewers),
          client: viewer === 0 ? request.client : `${viewer}.${request.client}`,
        })),
    );
  }).flat();
}

/** A day of a library with a long tail: videos of 2 to 20 MB, most of which get one viewer, who watches to the end. */
export function library(views: number): LoggedRequest[] {
  const random = seededRandom(1);
  const [videos, exponent] = [22 * views, 0.3];
  return Array.from({ length: views }, (_, view) => {
    const video = Math.floor((1 + random.float() * (videos ** exponent - 1)) ** (1 / exponent));
    return {
      at: START_MS + (86_400_000 * view) / views,
      client: String(random.uint32() % views),
      key: `/${video}.mp4`,
      bytes: Math.round(2e6 * 10 ** ((video * 0.618_034) % 1)),
    };
  });
}
