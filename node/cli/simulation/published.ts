import * as v from 'valibot';
import { PresageError } from '../../../protocol/core/errors.ts';
import { canonicalTarget, VERBATIM } from '../../../protocol/sites/key.ts';
import { readWritten } from '../../config/written-text.ts';
import { parseTime } from '../../ingest/logs/formats/time.ts';
import type { PublishedName, Trace } from './trace.ts';

/** The part of a log in which a first request does not show that a file is new. */
const OLD_SHARE = 1 / 4;
const FILE_BYTES_MAX = 500 << 20;

/** A new file by its key. `bytes` counts only if no client requests it. */
export interface PublishedListing {
  readonly at: number;
  readonly key: string;
  readonly index: string;
  readonly bytes: number;
  readonly predecessor?: string | undefined;
}

/** Adds new files to a trace whose resources have these `keys`. */
export function withPublished(
  trace: Trace,
  keys: Iterable<string>,
  listed: readonly PublishedListing[],
): Trace {
  const numbers = new Map(Array.from(keys, (key, resource) => [key, resource]));
  const added: number[] = [];
  const published = listed
    .toSorted((a, b) => a.at - b.at)
    .map(({ at, key, index, bytes, predecessor }): PublishedName => {
      const resource = numbers.getOrInsertComputed(key, () => trace.sizes.length + added.push(bytes) - 1);
      return {
        at,
        resource,
        index,
        predecessor: predecessor === undefined ? undefined : numbers.get(predecessor),
      };
    });
  const sizes = new Float64Array(new SharedArrayBuffer(8 * (trace.sizes.length + added.length)));
  sizes.set(trace.sizes);
  sizes.set(added, trace.sizes.length);
  return { ...trace, sizes, published };
}

/** Supposes that each file which first appears late in a log was listed by its directory `leadS` before. */
export function guessPublished(trace: Trace, keys: Iterable<string>, leadS: number): PublishedListing[] {
  const firstAt = new Float64Array(trace.sizes.length);
  for (let request = trace.requests - 1; request >= 0; request -= 1)
    firstAt[trace.resource[request] ?? 0] = trace.at[request] ?? 0;
  const [start = 0, end = 0] = [trace.at[0], trace.at.at(-1)];
  return Array.from(keys).flatMap((key, resource) => {
    const at = firstAt[resource] ?? 0;
    if (at < start + OLD_SHARE * (end - start)) return [];
    return [{ at: at - leadS, key, index: key.replace(/[^/?]*(\?.*)?$/, ''), bytes: 0 }];
  });
}

const url = v.pipe(v.string(), v.regex(/^(\/|https?:\/\/[^/]+\/)/, 'expected a path or a URL'));
const LINE = v.object({
  at: v.pipe(v.string(), v.transform(parseTime), v.number('expected a time such as "2026-03-01T08:00:00Z"')),
  url,
  index: v.string(),
  bytes: v.pipe(v.number(), v.safeInteger(), v.minValue(1)),
  predecessor: v.optional(url),
});

/** Reads a file with one JSON object of `LINE` in each line. Throws `CONFIG_INVALID`. */
export async function readPublished(file: string): Promise<PublishedListing[]> {
  const invalid = (what: string, cause?: unknown) =>
    new PresageError('CONFIG_INVALID', `--published: ${file}${what}`, { file }, cause);
  let text: string;
  try {
    text = readWritten(file, FILE_BYTES_MAX);
  } catch (error) {
    throw invalid(
      `: neither a duration such as "10m" nor a readable file: ${(error as Error).message}`,
      error,
    );
  }
  return text.split('\n').flatMap((line, number) => {
    if (line.trim() === '') return [];
    try {
      const { at, url: name, index, bytes, predecessor } = v.parse(LINE, JSON.parse(line));
      return [
        {
          at: at / 1_000,
          key: keyOfUrl(name),
          index,
          bytes,
          predecessor: predecessor && keyOfUrl(predecessor),
        },
      ];
    } catch (error) {
      const field = error instanceof v.ValiError ? v.getDotPath(error.issues[0]) : null;
      throw invalid(`:${number + 1}: ${field ? `${field}: ` : ''}${(error as Error).message}`, error);
    }
  });
}

/** A path has the host that stands for none in a log. */
function keyOfUrl(name: string): string {
  const [, host = 'site', target = name] = /^https?:\/\/([^/]+)(.*)/.exec(name) ?? [];
  return canonicalTarget(host.toLowerCase(), target, VERBATIM).key;
}
