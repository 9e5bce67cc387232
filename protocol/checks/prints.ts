import { hash32 } from '../math/rendezvous.ts';
import { PER_REQUEST } from '../provenance/comparison.ts';

/** What is kept of a response to compare it with another. It has no value of a header, and no text. */
export interface Print {
  readonly status: number;
  /** Whether the rules would let other clients have it. */
  readonly isShareable: boolean;
  /** Hashes of the headers that matter. Absent after a 304, which repeats only some. */
  readonly headers: ReadonlyMap<string, number> | undefined;
  /** Hash of the decoded body, if all of it was seen. */
  readonly body: string | undefined;
  /** Hash of the validator, which stands for a body that was not seen. */
  readonly validator: number | undefined;
}

/** Headers about the transfer and the storing of a response, and the notes of Presage. */
const TECHNICAL =
  /^(?:accept-ranges|alt-svc|content-(?:encoding|length|range|md5)|(?:.*-)?digest|etag|last-modified|nel|pragma|report-to|set-cookie|surrogate-.*|vary|presage-.*)$/;
/** Headers with which servers describe their own work. */
const DIAGNOSTIC =
  /cache|(?:request|correlation|transaction|span)-?id|trace|tim(?:e|ing)|duration|elapsed|rate-?limit|serve[rd]|backend|upstream|debug/;
const HEADERS_MAX = 64;
export const PART_LENGTH_MAX = 64;

export function hashesOf(fields: readonly (readonly [string, string])[]): Map<string, number> {
  const hashes = new Map<string, number>();
  for (const [name, value] of fields.slice(0, HEADERS_MAX))
    if (!PER_REQUEST.has(name) && !TECHNICAL.test(name) && !DIAGNOSTIC.test(name))
      hashes.set(name.slice(0, PART_LENGTH_MAX), hash32(`${hashes.get(name)} ${value}`));
  return hashes;
}

/** Returns the parts in which two responses differ: `status`, `body`, `privacy`, or names of headers. */
export function partsBetween(a: Print, b: Print): string[] {
  if (a.status !== b.status) return ['status'];
  const by = contentOf(a, b);
  const parts = by && a[by] !== b[by] ? ['body'] : [];
  if (a.isShareable !== b.isShareable) parts.push('privacy');
  if (!a.headers || !b.headers) return parts;
  const names = new Set([...a.headers.keys(), ...b.headers.keys()]);
  return [...parts, ...[...names].filter((name) => a.headers?.get(name) !== b.headers?.get(name))];
}

/** Returns the means by which the bodies of two responses can be compared, if there is one. */
export const contentOf = (a: Print, b: Print): 'body' | 'validator' | undefined =>
  (['body', 'validator'] as const).find((by) => a[by] !== undefined && b[by] !== undefined);
