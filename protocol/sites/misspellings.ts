/** Checks of single entries that people have typed in the syntax of another program, or pasted from a page. */

/** Why an entry cannot mean what it says. `meant` are the entries that were probably meant. */
export interface Misspelling {
  readonly why: string;
  readonly meant?: readonly string[];
}

/** Validates an entry without its `!`. */
export type SpellingCheck = (entry: string) => Misspelling | undefined;

/** Maximum number of entries that alternatives such as `{a,b}` are expanded to. */
const EXPANDED_MAX = 16;
const INVISIBLE = /\p{Cf}/gu;
const ODD_BLANK = /[^\S ]/gu;
const CURLY_QUOTES = /[“”„‘’«»]/g;
const NGINX_VARIABLE =
  /\$\{?(?:request_uri|uri|host|scheme|args|is_args|query_string|server_name|remote_addr|proxy_\w+|http_\w+|arg_\w+|cookie_\w+)\b|%\{\w+\}|\{(?:uri|path|query|host|scheme|remote_host|http\.[\w.]+)\}/;
const METHODS =
  'GET HEAD POST PUT PATCH DELETE OPTIONS TRACE CONNECT QUERY PURGE BAN PROPFIND PROPPATCH MKCOL COPY MOVE LOCK UNLOCK REPORT SEARCH'.split(
    ' ',
  );

/** Returns the first finding of several checks. Its proposals pass the later ones too. */
export const firstOf =
  (...checks: readonly SpellingCheck[]): SpellingCheck =>
  (entry) => {
    for (const [at, check] of checks.entries()) {
      const found = check(entry);
      if (!found) continue;
      const later = firstOf(...checks.slice(at + 1));
      const meant = found.meant?.flatMap((one) => later(one)?.meant ?? one);
      return meant ? { ...found, meant } : found;
    }
    return undefined;
  };

/** Objects to an entry that `corrected` changes. */
export const unless =
  (why: string, corrected: (entry: string) => string | readonly string[]): SpellingCheck =>
  (entry) => {
    const meant = [corrected(entry)].flat().filter((one) => one !== '');
    return meant.length === 1 && meant[0] === entry ? undefined : { why, meant };
  };

export const pasted = firstOf(
  unless('has blanks or invisible characters, which count', (entry) =>
    entry.replace(INVISIBLE, '').replace(ODD_BLANK, ' ').trim(),
  ),
  unless('has quotes, which count', (entry) =>
    entry
      .replace(CURLY_QUOTES, '')
      .replace(/^(["'])(.*)\1$/, '$2')
      .replace(/(?<=^[^"']*\*)["']$/, ''),
  ),
  unless('has a character that only looks like *, / or -', (entry) =>
    entry
      .replace(/[＊∗⁎✱]/g, '*')
      .replace(/[／∕⁄]/g, '/')
      .replace(/(?<=[a-z])[‐‑–—−](?=[a-z])/g, '-'),
  ),
  unless('has an entity of HTML', (entry) => entry.replaceAll('&amp;', '&')),
);

const several = (separator: RegExp): SpellingCheck =>
  unless('is one entry, and not a list', (entry) => entry.split(separator));

/** Expands the first `{a,b}` or `(a|b)`, and then the others. */
function alternativesOf(entry: string): string[] {
  const found = /\{([^{}]*,[^{}]*)\}|\((?:\?:)?([^()]*\|[^()]*)\)/.exec(entry);
  if (!found) return [entry];
  const [before, after] = [entry.slice(0, found.index), entry.slice(found.index + found[0].length)];
  const rests = alternativesOf(after);
  const choices = found[1]?.split(',') ?? found[2]?.split('|') ?? [];
  return choices
    .flatMap((choice) => rests.map((rest) => before + choice.trim() + rest))
    .slice(0, EXPANDED_MAX);
}

const alternatives = unless('has alternatives, but only * has a meaning', alternativesOf);

const NO_REGEX = 'looks like a regular expression, but only * has a meaning';

const withoutRegex = (entry: string): string =>
  entry
    .replace(/\(\.[*+]\)|\.\+|\\[dws][*+]?/g, '*')
    .replace(/\[\^?(?:\/|(?:[a-z]-[a-z]|\d-\d|[_-])+)\](?:[*+]|\{[\d,]+\})?/gi, '*')
    .replace(/\\(?=[./-])|^\^|\$$/g, '')
    .replace(/\*{2,}/g, (stars) => (entry.includes(stars) ? stars : '*'));

export const checkPath: SpellingCheck = firstOf(
  pasted,
  alternatives,
  unless('has a host, which belongs in `host`', (path) =>
    path.replace(/^(?:\*:)?\/\/(?:\*|[\w*-]+(?:\.[\w-]+)+)(?=\/)/, ''),
  ),
  unless('has a blank beside a star, which %20 would say', (path) =>
    path.replace(/ +(?=\*$)|(?<=^\*) +(?=\.)/g, ''),
  ),
  several(/\s*(?:[,;]|\|+|\s(?:or|and)\s)\s*(?=!?[/*])|\s+(?=!?[/*])/i),
  unless('is one entry, and not a list', (path) => {
    const [, start, types] = /^(.*\*\.)(\w+(?:[,;|] ?\.?\w+)+)$/.exec(path) ?? [];
    return types?.split(/\W+/).map((type) => start + type) ?? path.replace(/(?<=\*|\*\.\w+)[,;]$/, '');
  }),
  unless(NO_REGEX, (path) => withoutRegex(path).replace(/^\/\^\/?/, '/')),
  unless('needs a folder in place of **, unlike a glob', (path) => path.replace(/\/\*\*\/(?=\*)/, '/')),
  unless('has its ! behind the slash', (path) => path.replace(/^\/!/, '!/')),
  unless('has an accent as a character of its own, unlike most links', (path) => path.normalize()),
  unless('matches only names that start with a dot, which %2E would say', (path) =>
    path.replace(/(?<=\w\/)\.\*$/, '*'),
  ),
  unless('has a placeholder, but only * has a meaning', (path) =>
    path.replace(
      /(?<=\/)(?::[a-z_]\w*\*?|\{[\w.]+\}|<[\w:]+>|\[(?:\.{3})?[a-z]+\]|\.{3}|…)(?=\/|$)|%$/gi,
      '*',
    ),
  ),
  unless('has a backslash or a dot segment', (path) =>
    path.replaceAll('\\', '/').replace(/\/(?:\.|[^/]+\/\.\.)(?=\/)/g, ''),
  ),
);

/** The name of a cookie, parameter or header, which may have stars. */
export const checkName: SpellingCheck = firstOf(
  pasted,
  alternatives,
  several(/\s*[,;|&]\s*(?=.)|\s+/),
  unless('has a separator, which is no part of a name', (name) => name.replace(/^[?&]|[,;&]$/g, '')),
  unless('has more of a URL than the name', (name) => name.replace(/^[/*].*\?/, '')),
  unless('must equal the whole name', (name) =>
    name
      .replace(/^wordpress_logged_in$/, '$&_')
      .replace(/(?<=^[a-z][\w-]*[_-])(?:\[\w+\]|\{\w+\}|<\w+>)?$/i, '*'),
  ),
  unless('is a variable of nginx', (name) => name.replace(/^\$(?:arg|cookie)_/, '')),
  unless(NO_REGEX, (name) => withoutRegex(name).replace(/(?<=[_-]|^)\.\*/g, '*')),
);

const checkValue: SpellingCheck = firstOf(
  unless('has blanks, quotes or invisible characters, which count', (value) =>
    value === ''
      ? [value]
      : value
          .replace(INVISIBLE, '')
          .replace(CURLY_QUOTES, '')
          .replace(/^'(.*)'$|^"(.*\*.*)"$/, '$1$2'),
  ),
  alternatives,
  several(/(?<=\*)(?:\s*[,;]\s*|\s+(?:or\s+)?)(?=\*.)|\s*\|\s*/i),
  unless('has %, but only * has a meaning', (value) => value.replace(/^%([^%]+)%$/, '*$1*')),
  unless(NO_REGEX, (value) =>
    withoutRegex(value.replace(/^\.\*(.*?)(?:\.\*)?$|^(?:~\*?\s*|\(\?i\))(.*)$|^\/(.+)\/i$/, '*$1$2$3*')),
  ),
);

/** Checks `name` or `name=value`. */
export const checkPair =
  (name: SpellingCheck): SpellingCheck =>
  (entry) => {
    const [, key = '', operator = '', value = ''] =
      /^(.*?)([!~^$]?=+!?|(?<=\w)(?:!?~|[<>]=?(?=\d))|$)(.*)$/s.exec(entry) ?? [];
    if (operator !== '' && operator !== '=') {
      const why = `has ${operator}, but only = has a meaning`;
      const pattern =
        `${/[~$]/.test(operator) ? '*' : ''}${value}${/[~^]/.test(operator) ? '*' : ''}`.replace(/\*+/g, '*');
      return /[<>]/.test(operator)
        ? { why }
        : { why, meant: [`${operator.includes('!') ? '!' : ''}${key}=${pattern}`] };
    }
    const [ofKey, ofValue] = [name(key), value === '' ? undefined : checkValue(value)];
    const found = ofKey ?? ofValue;
    const values = ofValue?.meant ?? [value];
    const meant = (ofKey?.meant ?? [key]).flatMap((one) => values.map((text) => one + operator + text));
    return found && { why: found.why, meant };
  };

export const withColon: SpellingCheck = unless('has a colon, but a value follows an equals sign', (entry) =>
  entry.replace(/^([^:=]+):\s*/, '$1='),
);

/** Names of cookies and parameters can have a colon, so this objects only to one before a plain value. */
const withColonBeforeValue: SpellingCheck = (entry) =>
  /^\w+:(?:\d+|true|false|\*)$/.test(entry) ? withColon(entry) : undefined;

export const checkCookie: SpellingCheck = firstOf(
  pasted,
  unless('has the name of the header', (entry) => entry.replace(/^cookie:\s*/i, '')),
  several(/;\s*(?=.)|,\s*(?=[^\s,=]+=)/),
  withColonBeforeValue,
  checkPair(checkName),
);

export const checkParameter: SpellingCheck = firstOf(
  pasted,
  several(/(?<=.)&(?=.)|,\s*(?=[^\s,=]+=)/),
  withColonBeforeValue,
  checkPair(checkName),
);

/** An entry of `dropParameters`. */
export const checkDropped: SpellingCheck = firstOf(
  checkName,
  unless('has a value, but only names are compared', (name) => name.replace(/=.*/s, '')),
  (name) =>
    /^!|\*./s.test(name)
      ? { why: 'can have * only at its end, and no exception; `key.query` can' }
      : undefined,
);

/** An entry of `allow`. */
export const checkPop: SpellingCheck = firstOf(pasted, several(/\s*[,;|]\s*|\s+/), (name) =>
  name !== '*' && /^!|\*/.test(name)
    ? { why: 'is no name of a PoP, and patterns have no meaning here' }
    : undefined,
);

export const checkMethod: SpellingCheck = (method) => {
  if (/^(?:ALL|ANY)$/.test(method)) return { why: 'is no method', meant: ['*'] };
  const meant = METHODS.filter((known) => method.includes(known) || known.startsWith(method));
  const isSlip = !method.includes('*') && !METHODS.includes(method) && meant.length > 0;
  return isSlip ? { why: 'is no usual method', meant } : undefined;
};

export const checkNetwork: SpellingCheck = firstOf(
  unless('is one address, which /32 would say', (text) =>
    text === '0.0.0.0' ? ['0.0.0.0/0', '::/0'] : text.replace(/^(?:\d+\.){3}0$/, '$&/24'),
  ),
  unless('is one address, which /128 would say', (text) =>
    text.endsWith('::') ? `${text}/${16 * (text.match(/\w+/g)?.length ?? 0)}` : text,
  ),
  unless('covers far more than this address', (text) =>
    text.replace(/(?<=\.[1-9]\d*)\/[0-7]$|(?<=:[1-9a-f]\w*)\/32$/i, ''),
  ),
);

export const checkHostPattern: SpellingCheck = firstOf(
  unless('has a final dot, which requests lose', (host) => host.replace(/\.+$/, '')),
  unless('starts with a dot', (host) => (host[0] === '.' ? [host.slice(1), `*${host}`] : host)),
);

/** A text that Presage sends as it is. */
export const checkLiteral: SpellingCheck = (text) => {
  const [variable] = NGINX_VARIABLE.exec(text) ?? [];
  return variable ? { why: `has ${variable}, which is sent as it is` } : undefined;
};

/** `location` or `rewrite`. */
export const checkTemplate: SpellingCheck = firstOf(
  unless('is sent as it is, because only $1 to $9 have a meaning', (template) =>
    template
      .replace(/\$\{([1-9])\}|\\([1-9])|\{(?:R:)?([1-9])\}|%([1-9])(?![\da-fA-F])/g, '$$$1$2$3$4')
      .replace(/(?<=\$\d);$/, '')
      .replace(/:splat\b|\$0|(?<=\/)(?:\*|:[a-z]+\*?)$/g, '$$1'),
  ),
  (template) => {
    const found = checkLiteral(template);
    return found && { why: `${found.why}; only $1 to $9 have a meaning, and the query is appended` };
  },
);

/** A valid URL of an origin. */
export const checkOrigin: SpellingCheck = firstOf(
  unless('has two schemes', (url) => url.replace(/^https?:\/\/(?=https?:\/)/, '')),
  unless('is used as it is, and the path of each request is appended', (url) =>
    url.replace(/\/?(?:\*|\$\d|\$(?:request_)?uri);?$|;$/, ''),
  ),
  unless('has the port of the other scheme', (url) =>
    url
      .replace(/^http(?=:\/\/[^/]+:443(?:\/|$))/, 'https')
      .replace(/^https(?=:\/\/[^/]+:80(?:\/|$))/, 'http'),
  ),
  (url) =>
    /^\w+:\/\/[^/]*[$,;*{]/.test(url)
      ? { why: 'has no valid host name; several origins are a list' }
      : undefined,
);
