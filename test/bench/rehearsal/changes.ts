import { parse, stringify } from 'smol-toml';

export type Edit = readonly [from: string, to: string];

const rule = (text: string): Edit => ['rules = [\n', `rules = [\n  { ${text} },\n`];
const setting = (text: string, site = 'shop'): Edit => [`id = "${site}"\n`, `id = "${site}"\n${text}\n`];

export const BAD: Readonly<Record<string, Edit>> = {
  '`allow` names no PoP': ['["pop0", "pop1", "pop2"]', '["pop"]'],
  'a mistyped zone': ['cdn.example', 'cdn.exmaple'],
  'no certificate': ['certificate = "auto"', ''],
  'a quiet site gets an origin with 404': ['8078', '9404'],
  'no query in the key': ['["page"]', '[]'],
  'a guard in another case': ['/admin*', '/Admin*'],
  'an origin that refuses one PoP': ['8012', '9403'],
  'private pages are shared': setting('ignore = ["no-store"]'),
  'a redirect to nowhere': rule('path = ["/list"], respond = 301, location = "/lsit"'),
  'a spare origin with 404': [
    '"http://127.0.0.1:8012"',
    '["http://127.0.0.1:8012", "http://127.0.0.1:9404"]',
  ],
  "another site's origin": ['8012', '8078'],
};

/** Each builds on those before it. */
export const GOOD: Readonly<Record<string, Edit>> = {
  'a longer lifetime': ['"10m"', '"1h"'],
  'a response header': setting('responseHeaders.X-Frame-Options = "DENY"'),
  'a request header': setting('requestHeaders.X-Real-IP = "$remote_addr"'),
  'one more dropped parameter': ['"utm_*"', '"utm_*", "fbclid"'],
  'one more keyed parameter': ['["page"]', '["page", "sort"]'],
  'a blocked file': rule('path = ["/static/leak.pdf"], respond = 451'),
  'a blocked crawler': rule('header = ["user-agent=*BadBot*"], respond = 403'),
  'a wider guard': ['"/admin*"', '"/admin*", "/internal*"'],
  'a bypass for a new path': rule('path = ["/checkout*"], bypass = true'),
  'a redirect': rule('path = ["/sale"], respond = 302, location = "/list"'),
  'a second session cookie': ['["session"]', '["session", "preview"]'],
  'a rate': rule('path = ["/search*"], rate = "30/m"'),
  'an error page and grace': setting('errorPages.5xx = "<h1>Back soon"\nstaleWhileRevalidate = "1m"'),
  'a move to another origin': ['8012', '9012'],
  'a spare origin': ['"http://127.0.0.1:9012"', '["http://127.0.0.1:9012", "http://127.0.0.1:8012"]'],
  'a move of the API': ['8034', '9034'],
  'a move of the quiet site': ['8078', '9078'],
  'a preset': setting('preset = "static"', 'images'),
  'one more host': ['"img.example.test"', '"img.example.test", "pics.example.test"'],
  'a new site': [
    '[[sites]]',
    '[[sites]]\nid = "new"\nhosts = ["new.example.test"]\norigin = "http://127.0.0.1:8078"\n[[sites]]',
  ],
};

/** Swaps the last two neighbors that differ, among letters and digits. Returns undefined if there are none. */
function mistyped(value: unknown): unknown {
  if (typeof value === 'boolean') return !value;
  const text = String(value).replace(/^(.*)([a-z\d])(?!\2)(?<!\/\d)([a-z\d])/i, '$1$3$2');
  if (text === String(value)) return undefined;
  return typeof value === 'number' ? Number(text) : text;
}

type Table = Record<string, unknown>;

/** Yields a charter with each key and entry deleted, with each name mistyped, and with each value mistyped. */
export function* mistakesIn(toml: string): Generator<[name: string, toml: string]> {
  const edited = (path: readonly string[], edit: (table: Table) => void) => {
    const whole: Table = parse(toml);
    edit(path.reduce((table, key) => table[key] as Table, whole));
    return stringify(whole);
  };
  function* below(table: Table, path: readonly string[], label: string): Generator<[string, string]> {
    for (const [key, value] of Object.entries(table)) {
      const name = `${label}${(value as Table).id ?? (value as Table).name ?? key}`;
      const remove = (one: Table) => (Array.isArray(one) ? one.splice(Number(key), 1) : delete one[key]);
      yield [`${name} deleted`, edited(path, remove)];
      if (!Array.isArray(table))
        yield [
          `${name} misnamed`,
          edited(path, (one) => remove(Object.assign(one, { [String(mistyped(key))]: value }))),
        ];
      if (typeof value === 'object') yield* below(value as Table, [...path, key], `${name}.`);
      else if (mistyped(value) !== undefined)
        yield [
          `${name} = ${mistyped(value)}`,
          edited(path, (one) => Object.assign(one, { [key]: mistyped(value) })),
        ];
    }
  }
  yield* below(parse(toml), [], '');
}
