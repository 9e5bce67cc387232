import * as v from 'valibot';
import { parseDuration } from '../../core/durations.ts';
import { HOP_BY_HOP } from '../../core/wire/http-metadata.ts';
import { concurrency, rate, speed, volume } from './limits.ts';
import {
  fileHosts,
  followedHost,
  originAuth,
  originHost,
  origins,
  originTls,
  publicUrl,
} from './origin-settings.ts';

/** A setting of rules. Its name is the key in the TOML file. */
export interface Setting<T = unknown> {
  /** Turns the written value into the one that the edge reads. A message says what it expects. */
  readonly schema: v.GenericSchema<unknown, T>;
  /** Whether the value is a table whose entries can come from different rules. */
  readonly isTable?: boolean;
  /** Whether a rule with a request condition may have it. Such a setting must not shape a stored response. */
  readonly isPerRequest?: boolean;
  /** Whether a rule with a response condition may have it. Such a setting must not shape the request. */
  readonly isPerResponse?: boolean;
  /** Another setting. If a rule other than the site itself decides that one, only this rule can set this one. */
  readonly belongsTo?: string;
  /** Whether it is meant for one origin, so that a folder takes it only from the rules that name the folder. */
  readonly isForOneOrigin?: boolean;
  /** Returns the part of the value that shapes the origin's response, as plain data, or undefined if none does. */
  configHash?(value: T): unknown;
}

/** Maximum number of entries in a list or table of a rule, and length of a text. */
const ENTRIES_MAX = 256;
const TEXT_MAX = 2048;
/** Maximum length of a `body` or an error page. */
export const PAGE_MAX = 64 * 1024;
const DAY_MS = 86_400_000;
/** Statuses that a lifetime without a table covers. */
const USUAL_STATUSES = [200, 203, 204, 301, 308];
export const REDIRECTS: readonly number[] = [301, 302, 303, 307, 308];

/** Headers that frame a message or identify its bytes, or that PoPs exchange with their fronts. */
const RESERVED = /^(?:content-(?:length|range|encoding)|presage-.*)$/;
/** Headers with which Presage itself asks for parts and codings, or revalidates. */
const RESERVED_IN_REQUESTS = /^(?:host|expect|range|accept-encoding|if-.*)$/;

/** A value that `read` converts, or refuses with an error that says what it expects. */
export const readBy = <T>(read: (raw: unknown) => T) =>
  v.pipe(
    v.unknown(),
    v.rawTransform(({ dataset, addIssue, NEVER }) => {
      try {
        return read(dataset.value);
      } catch (error) {
        addIssue({ message: (error as Error).message });
        return NEVER;
      }
    }),
  );

export const duration = readBy(parseDuration);

/** Text that matches `pattern`. `expected` describes it, such as "a header name". */
export const textLike = (pattern: RegExp, expected: string) =>
  v.pipe(
    v.string(),
    v.maxLength(TEXT_MAX, `expected at most ${TEXT_MAX} characters`),
    v.regex(pattern, `expected ${expected}`),
  );

export const listOf = <S extends v.GenericSchema>(entry: S, max = ENTRIES_MAX) =>
  v.pipe(v.array(entry), v.maxLength(max, `expected at most ${max} entries`));

const tableOf = <K extends v.GenericSchema<string, string>, S extends v.GenericSchema>(key: K, value: S) =>
  v.pipe(
    v.custom<object>((raw) => !Array.isArray(raw), 'expected a table'),
    v.record(key, value),
    v.check((table) => Object.keys(table).length <= ENTRIES_MAX, `expected at most ${ENTRIES_MAX} entries`),
  );

const headerName = v.pipe(textLike(/^[\w!#$%&'+.^`|~-]+$/, 'a header name'), v.toLowerCase());

/** Values by header name. `false` removes a header. */
const headerChanges = (reserved: RegExp) =>
  tableOf(
    v.pipe(
      headerName,
      v.check(
        (name) => !HOP_BY_HOP.has(name) && !RESERVED.test(name) && !reserved.test(name),
        'Presage manages this header itself, so a rule cannot change it',
      ),
    ),
    v.union(
      [v.literal(false), textLike(/^[\t\x20-\x7e]*$/, 'one line of ASCII text')],
      'expected one line of ASCII text in quotes, or false to remove the header',
    ),
  );

/** Presage writes these itself for each response, so a rule can only remove them. */
const responseHeaders = v.pipe(
  headerChanges(/^date$/),
  v.check(
    (changes) => ['age', 'via', 'cache-status'].every((name) => typeof changes[name] !== 'string'),
    'expected false for Age, Via and Cache-Status, which a rule can only remove',
  ),
);

const STATUS = /^(?!206|304)[2-5]\d\d$/;

/** Lifetimes by status, ms. */
const lifetime = v.lazy((raw) =>
  typeof raw === 'object'
    ? tableOf(textLike(STATUS, 'a status from 200 to 599, except 206 and 304'), duration)
    : v.pipe(
        duration,
        v.transform((ms) => Object.fromEntries(USUAL_STATUSES.map((status) => [status, ms]))),
      ),
);

const names = listOf(textLike(/^!?[^\s!=;&][^\s=;&]*$/, 'a name, such as "lang" or "filter_*"'));

const key = v.strictObject({
  query: v.exactOptional(names),
  cookies: v.exactOptional(names),
  headers: v.exactOptional(
    listOf(
      v.pipe(
        headerName,
        v.check((name) => name !== 'cookie', 'name the cookies in `key.cookies` instead'),
        v.check((name) => name !== 'authorization', 'credentials cannot be part of a key'),
      ),
    ),
  ),
});

/** An entry of a list of harmless headers: a name, a prefix with `*`, or an exception with `!`. */
export const HARMLESS_ENTRY = /^!?([a-z\d-]+\*?|\*)$/i;
const harmlessHeaders = listOf(
  v.pipe(
    textLike(HARMLESS_ENTRY, 'a header name, a prefix such as "x-app-*", or an exception such as "!cookie"'),
    v.toLowerCase(),
  ),
);

const respond = v.custom<number | false>(
  (raw) => raw === false || (typeof raw === 'number' && STATUS.test(String(raw))),
  'expected a status from 200 to 599 except 206 and 304, or false',
);

/** The host ends before the first `$`, so that a client cannot choose where it is sent. */
const location = textLike(
  /^(?=[!-~]+$)(?:https?:\/\/[^/?#$\\]+(?:$|[/?#])|\/(?![/\\]))/,
  'a URL or path in ASCII, such as "https://example.net/$1", with $1 to $9 only after the slash that ends the host',
);

const rewrite = textLike(
  /^(?=\/|\$[1-9])(?:[\w.~!$&'()*+,;=:@/-]|%[\dA-Fa-f]{2})+$/,
  'a percent-encoded path without a query, such as "/v2/$1"',
);

const page = v.pipe(
  v.string('expected text in quotes, or a file as in { file = "error.html" }'),
  v.maxLength(PAGE_MAX, `expected at most ${PAGE_MAX} characters`),
  v.check(
    (text) => !/^[\w./-]+\.html?$/.test(text),
    'this text would be sent as it is; for a file, write { file = "…" }',
  ),
);

const errorPages = tableOf(
  textLike(/^[45](?:\d\d|xx)$/, 'a status from 400 to 599, 4xx or 5xx'),
  v.lazy((raw) => (raw === false ? v.literal(false) : page)),
);

const corsHeaders = v.exactOptional(listOf(textLike(/^(?:\*|[\w.-]+)$/, 'a header name, or "*"')));
const cors = v.pipe(
  v.strictObject({
    origins: listOf(
      textLike(
        /^(?:\*|[a-z][a-z\d+.-]*:\/\/(?:\*\.)?[a-z\d._-]+(?::(?:\d+|\*))?)$/,
        'an origin in lower case without a path, such as "https://*.example.net", or "*"',
      ),
    ),
    methods: v.exactOptional(listOf(textLike(/^[A-Z-]+$/, 'a method in capitals, such as "PUT"'))),
    headers: corsHeaders,
    expose: corsHeaders,
    credentials: v.exactOptional(v.boolean()),
    maxAge: v.exactOptional(duration),
  }),
  v.check(
    ({ origins: allowed, credentials }) => !(credentials && allowed.includes('*')),
    'with `credentials`, "*" would let any website read personal pages; list the origins',
  ),
);

/** `passed` states the address only in requests that pass by the cache. */
export const clientAddress = v.union([v.boolean(), v.literal('passed')], 'expected true, false or "passed"');

const setting = <T>(
  schema: v.GenericSchema<unknown, T>,
  traits: Omit<Setting<T>, 'schema'> = {},
): Setting<T> => ({
  schema,
  ...traits,
});

/** Returns undefined for an empty list, which shapes nothing. */
const sorted = (list: readonly string[] = []) => (list.length > 0 ? list.toSorted() : undefined);

/** All settings of rules. Append new ones. Each is also a feature of the charter. */
export const SETTINGS = {
  lifetime: setting<Readonly<Record<number, number>>>(lifetime, { isTable: true, isPerResponse: true }),
  ignore: setting(listOf(v.picklist(['lifetime', 'no-store', 'set-cookie', 'reload'])), {
    configHash: (ignored) => sorted(ignored.filter((what) => what === 'no-store' || what === 'set-cookie')),
  }),
  bypass: setting(v.boolean(), { isPerRequest: true }),
  key: setting(key, {
    isTable: true,
    configHash: ({ cookies, headers }) =>
      cookies || sorted(headers) ? [cookies?.toSorted(), sorted(headers)] : undefined,
  }),
  requestHeaders: setting(headerChanges(RESERVED_IN_REQUESTS), {
    isTable: true,
    isForOneOrigin: true,
    configHash: (changes) => sorted(Object.entries(changes).map((change) => JSON.stringify(change))),
  }),
  responseHeaders: setting(responseHeaders, { isTable: true, isPerResponse: true }),
  respond: setting(respond, { isPerRequest: true }),
  location: setting(location, { isPerRequest: true, belongsTo: 'respond' }),
  rewrite: setting(rewrite, { isForOneOrigin: true }),
  compress: setting(v.boolean()),
  clientAddress: setting(clientAddress),
  origin: setting<readonly string[]>(origins, { isForOneOrigin: true, configHash: sorted }),
  originHost: setting(originHost, { belongsTo: 'origin', configHash: (host) => host }),
  originTls: setting(originTls, { belongsTo: 'origin', isTable: true }),
  originTimeout: setting(
    v.pipe(duration, v.minValue(1, 'expected more than 0'), v.maxValue(DAY_MS, 'expected at most "1d"')),
    { belongsTo: 'origin' },
  ),
  originAuth: setting(originAuth, { belongsTo: 'origin', isTable: true, configHash: ({ kind }) => kind }),
  follow: setting(listOf(followedHost), { isForOneOrigin: true, configHash: sorted }),
  authorize: setting(v.literal('origin', 'expected "origin"'), { configHash: (by) => by }),
  harmlessHeaders: setting(harmlessHeaders, { configHash: sorted }),
  staleIfError: setting(duration, { isPerResponse: true }),
  rate: setting(rate, { isPerRequest: true }),
  maxLifetime: setting(duration, { isPerResponse: true }),
  keepRemoved: setting(duration),
  stripCookies: setting(v.boolean()),
  staleWhileRevalidate: setting(duration, { isPerResponse: true }),
  body: setting(page, { isPerRequest: true, belongsTo: 'respond' }),
  errorPages: setting(errorPages, { isTable: true }),
  cors: setting(cors),
  overflow: setting(v.union([v.boolean(), v.literal('downloads')], 'expected true, false or "downloads"')),
  speed: setting(speed, { isPerRequest: true }),
  volume: setting(volume, { isPerRequest: true }),
  concurrency: setting(concurrency, { isPerRequest: true }),
  // These two shape only some responses; see `linkSettingsOf`.
  fileHosts: setting<readonly string[]>(fileHosts, { isForOneOrigin: true, configHash: sorted }),
  publicUrl: setting(publicUrl, { configHash: (url) => url }),
  nextAfter404: setting(v.boolean('expected true or false, as in `nextAfter404 = true`'), {
    belongsTo: 'origin',
  }),
};

export type SettingName = keyof typeof SETTINGS;

export const SETTING_NAMES = Object.keys(SETTINGS) as SettingName[];

/** The values that the edge reads. A setting that no rule has is absent. */
export type Settings = {
  readonly [K in SettingName]?: (typeof SETTINGS)[K] extends Setting<infer T> ? T : never;
} & {
  /** The folder of the URL, with the name of its preset. */
  readonly folder?: { readonly path: string; readonly preset?: string };
};

/** The settings as optional entries of a table's schema. */
export const SETTING_ENTRIES = Object.fromEntries(
  SETTING_NAMES.map((name) => [name, v.exactOptional(SETTINGS[name].schema as v.GenericSchema)]),
) as { [K in SettingName]: v.ExactOptionalSchema<(typeof SETTINGS)[K]['schema'], undefined> };
