import { BoundedMap } from '../../../../protocol/core/bounded-map.ts';
import { type Key16, key16Of } from '../../../../protocol/core/ids.ts';
import { type SlicedFile, sliceCount, sliceKey } from '../../../../protocol/core/slices.ts';
import type { Admitted } from '../../admission/exchange.ts';
import type { StoredResponse } from '../../cache/stored-response.ts';
import { namedHashOf } from '../../semantics/named-content.ts';
import type { RequestLines } from '../../semantics/vary.ts';

// Download managers and readers of Parquet join ranges without If-Range. If a partly stored file has changed, they would get
// its stored slices from the old version, and the missing ones from the new. So the origin confirms such a file first.

/** Time for which a head is taken to be current, demand ms. */
export const RECENT_MS = 10_000;
const FILES_MAX = 4_096;

/** The programs and libraries that play media, as they name themselves in User-Agent. */
const PLAYER =
  /\b(?:AppleCoreMedia|ExoPlayer(?:Lib)?|AndroidXMedia3|stagefright|Lavf|(?:lib)?mpv|VLC|GStreamer|Kodi|NSPlayer|Roku)\b/i;

/** A player would stall for the confirmation, and survives a change of its file. Any other reader of a video would not. */
const isPlayer = (lines: RequestLines): boolean =>
  /^(?:audio|video)$/.test(lines('sec-fetch-dest').join()) || PLAYER.test(lines('user-agent').join());

/** Finds the ranges that must wait for a confirmation of their file. Each thread has its own. */
export class JoinedRanges {
  readonly #has: (slice: Key16) => boolean;
  /** When all slices of a version were last found, demand ms. Looking costs a hash for each. */
  readonly #wholeAt = new BoundedMap<string, number>(FILES_MAX);

  constructor(has: (slice: Key16) => boolean) {
    this.#has = has;
  }

  /** `now` is demand ms. */
  needsConfirmation({ request, resolved }: Admitted, head: StoredResponse, now: number): boolean {
    const { file, replica } = head;
    const { ifRange, ifMatch } = request.conditions;
    // The size in a response to HEAD is joined with the ranges that follow.
    const isPart = request.range !== undefined || request.method === 'HEAD';
    const isJoined = isPart && ifRange === undefined && ifMatch === undefined;
    if (!file || !isJoined || now - replica.receivedAt < RECENT_MS) return false;
    if (isPlayer(request.lines) || namedHashOf(file.key)) return false;
    // The content of a head ends with the hash of its version.
    if (now - (this.#wholeAt.get(replica.content) ?? Number.NEGATIVE_INFINITY) < RECENT_MS) return false;
    if (!this.#isWhole(file, resolved.site.secret)) return true;
    this.#wholeAt.set(replica.content, now);
    return false;
  }

  #isWhole(file: SlicedFile, secret: Uint8Array): boolean {
    // Begin at the end, which is the first to be missing.
    for (let index = sliceCount(file) - 1; index >= 0; index--)
      if (!this.#has(key16Of(sliceKey({ file, index }), secret))) return false;
    return true;
  }
}
