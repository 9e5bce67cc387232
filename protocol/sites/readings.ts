// Origins read one path in different ways. nginx looks for a folder named `a;x` in /a;x/b. Tomcat drops the parameter and
// serves /a/b, and for /a/..;/b it serves /b. Presage cannot know which server it has, so it lists all *readings* of a path.
//
// - The origin gets the path as it came, and each spelling keeps its own cache key.
// - Rules hold for all readings (`effective-rules.ts`, `ambiguous-paths.ts`), and a purge matches all (`spellings.ts`).
// - Dot segments are not resolved, because origins do that in too many ways. A path that hides one is never stored.

/** Finds all that a step can change. */
const UNUSUAL = /;|\/\/|%(?:[01]|2[5EF]|3B|5C|7F)/i;
const CONTROL = /%(?:[01][0-9A-F]|7F)/gi;
const PARAMETERS = /;[^/]*/g;
const DOT_SEGMENT = /\/\.\.?(?:\/|$)/;

const withSeparators = (path: string): string =>
  path.replace(/%2F/gi, '/').replace(/%2E/gi, '.').replace(/%3B/gi, ';');

/** What servers do to a path, in order. Each step returns the alternatives. */
const STEPS: readonly ((path: string) => string[])[] = [
  // Servlet containers drop parameters before they decode.
  (path) => [path, path.replace(PARAMETERS, '')].map(withSeparators),
  // Each proxy in front of the origin may decode once more.
  (path) => [
    path,
    path
      .replace(/%(?:25)+(?:2F|5C)/gi, '/')
      .replace(/%(?:25)+2E/gi, '.')
      .replace(/%(?:25)+3B/gi, ';'),
  ],
  (path) => [path, path.replace(CONTROL, ''), path.split(CONTROL, 1)[0] ?? ''],
  (path) => [path, path.replace(/%5C/gi, '/')],
  (path) => [path, path.replace(PARAMETERS, '')],
  (path) => [path.replace(/\/{2,}/g, '/')],
];

/** Whether a text has nothing that origins read in different ways. */
export const hasOneReading = (text: string): boolean => !UNUSUAL.test(text);

/** Returns the paths for which origins may take a path, with single slashes. The most literal one comes first. */
export const readingsOf = (path: string): string[] =>
  hasOneReading(path) ? [path] : STEPS.reduce((paths, step) => [...new Set(paths.flatMap(step))], [path]);

/** Whether an origin could find a dot segment in a path. */
export const hasDotSegment = (path: string): boolean => readingsOf(path).some((one) => DOT_SEGMENT.test(one));

/** Whether a canonical path must not select a stored response: it has a control character, a backslash or a dot segment. */
export const isAmbiguousPath = (path: string): boolean =>
  !hasOneReading(path) && (hasDotSegment(path) || path.includes('%5C') || path.search(CONTROL) >= 0);

/** Whether an origin could read a path as one above its root. */
export const leavesRoot = (path: string): boolean =>
  readingsOf(path).some((reading) => {
    let depth = 0;
    return reading.split('/').some((name) => {
      if (name !== '' && name !== '.') depth += name === '..' ? -1 : 1;
      return depth < 0;
    });
  });

/** Removes the parameters of the last segment, such as `;jsessionid=1`. */
export function withoutLastParameters(path: string): string {
  const start = path.indexOf(';', path.lastIndexOf('/'));
  return start < 0 ? path : path.slice(0, start);
}
