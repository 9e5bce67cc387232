import { BoundedMap } from './bounded-map.ts';

const TEXTS_MAX = 256;
/** Longer texts are not remembered, so that clients and origins cannot fill the memory. */
const LENGTH_MAX = 256;

/** Remembers the results of a pure function whose arguments mostly recur, such as the values of a header. */
export function memoized<Result>(compute: (text: string) => Result): (text: string) => Result {
  const results = new BoundedMap<string, Result>(TEXTS_MAX);
  return (text) => {
    if (text.length > LENGTH_MAX) return compute(text);
    const known = results.get(text);
    if (known !== undefined) return known;
    const result = compute(text);
    results.set(text, result);
    return result;
  };
}
