import * as v from 'valibot';
import { listOf, textLike } from './rule-settings.ts';

/** Schema of `Site.watch`. */
export const watchList = listOf(
  textLike(
    /^(?:!?[/*][^\s?#]*|(?:https?:\/\/[\w.:-]+)?\/[^\s*#]*)$/,
    'a path such as "/feed/", a URL, or a pattern without a query such as "/dists/*/InRelease"',
  ),
  64,
);

/** Schema of `Site.watchInterval`. */
export const watchIntervalMs = v.pipe(
  v.number(),
  v.safeInteger(),
  v.minValue(1_000, 'expected at least "1s"'),
  v.maxValue(86_400_000, 'expected at most "1d"'),
);
