import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { withoutQuery } from '../../../protocol/sites/effective-rules.ts';
import { extensionPattern } from '../../../protocol/sites/file-types.ts';
import { presetOf } from '../../../protocol/sites/folders.ts';
import type { Resolved } from '../admission/request.ts';
import type { OriginResponse } from '../origins/origin.ts';
import type { CachePolicy } from '../semantics/cache-policy.ts';
import { firstOf } from '../semantics/fields.ts';
import { hasValidator } from '../semantics/validators.ts';

/** Time for which the origin may delay a body that is not sure to end, real ms. It covers the segments of live video. */
const ENDLESS_MS = 20_000;
/** Time for which a further client waits whether a `doubtful` body ends, real ms. It then sends its own request. */
export const DOUBT_MS = 500;
const FILE_TYPE =
  /^(?:image\/|font\/|application\/(?:x-)?(?:pdf|wasm|zip|gzip|zstd|xz|bzip2|tar|java-archive)\b)/i;
const FRAGMENT = new RegExp(`${extensionPattern('fragment')}$`);
const PAGE_TYPE = /^[^;]*(?:html|css|javascript|xml)\s*(?:;|$)/i;

/**
 * Whether a body will end, as far as its head tells. Radio, cameras and feeds of events look like any other response
 * without a length, but each of their clients starts at the present.
 */
export type End = 'certain' | 'likely' | 'doubtful';

/** A lifetime or a validator from the origin implies a finite body. A lifetime from a rule does not. */
export function endOf(
  resolved: Resolved,
  { headers, length, body }: OriginResponse,
  { isRuled }: CachePolicy,
): End {
  if (length !== undefined || body.whole || !isRuled) return 'certain';
  const type = firstOf(headers, 'content-type') ?? '';
  const isFile =
    FILE_TYPE.test(type) ||
    hasValidator(headers) ||
    /^attachment\b/i.test(firstOf(headers, 'content-disposition') ?? '');
  if (isFile) return 'certain';
  return PAGE_TYPE.test(type) || isSegment(resolved) ? 'likely' : 'doubtful';
}

/** An encoder for low latency sends a segment while it writes it. Under the preset `hls`, a number tells a `.ts` from a channel. */
export const isSegment = ({ path, site, effectiveRules }: Resolved): boolean =>
  FRAGMENT.test(withoutQuery(path)) ||
  (presetOf(site, effectiveRules.settings) === 'hls' && /\d/.test(withoutQuery(path).replace(/\.\w+$/, '')));

/** Yields a body, and calls `found` once if it is a stream. The time that its reader takes does not count. */
export async function* detectingEndless(
  body: AsyncIterable<Buffer>,
  clock: Clock,
  found: () => Promise<void>,
): AsyncGenerator<Buffer> {
  let leftMs = ENDLESS_MS;
  let since = clock.monotonic();
  const count = async () => {
    if (leftMs <= 0) return;
    leftMs -= clock.monotonic() - since;
    if (leftMs <= 0) await found();
  };
  for await (const piece of body) {
    await count();
    yield piece;
    since = clock.monotonic();
  }
  await count();
}
