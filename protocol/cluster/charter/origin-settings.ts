import * as v from 'valibot';
import { HOP_BY_HOP } from '../../core/wire/http-metadata.ts';

/** The value of `originHost` that stands for the host of the origin in use. */
export const OWN_HOST = '$origin';
/** Maximum number of origins in one list. */
const ORIGINS_MAX = 16;
const URL_LENGTH_MAX = 2048;
/** Maximum length of the authorities of an origin in PEM, characters. */
const CA_LENGTH_MAX = 32 * 1024;

const matching = (pattern: RegExp, expected: string) =>
  v.pipe(v.string(), v.regex(pattern, `expected ${expected}`));

const url = v.pipe(
  v.string(),
  v.check(
    (text) =>
      text.length <= URL_LENGTH_MAX &&
      /^https?:\/\/[^\s/?#@]+(?:\/[^\s?#]*)?$/.test(text) &&
      URL.canParse(text),
    'expected a URL without credentials or a query, such as "https://origin.example.net"',
  ),
);

/** One URL, or several in order of preference. */
export const origins = v.lazy((raw) =>
  Array.isArray(raw)
    ? v.pipe(
        v.array(url),
        v.minLength(1, 'expected at least one URL'),
        v.maxLength(ORIGINS_MAX, `expected at most ${ORIGINS_MAX} URLs`),
        v.check((list) => new Set(list).size === list.length, 'expected each URL only once'),
      )
    : v.pipe(
        url,
        v.transform((one) => [one]),
      ),
);

export const originHost = matching(
  /^(?:\$origin|(?:[\w.-]{1,253}|\[[\da-f:.]{2,45}\])(?::\d{1,5})?)$/i,
  `a host name, or "${OWN_HOST}" for the one in the URL of the origin`,
);

export const originTls = v.strictObject({
  name: v.exactOptional(matching(/^[\w.-]{1,253}$/, 'the host name in the certificate of the origin')),
  /** PEM. The operator names a file, which signing reads. */
  ca: v.exactOptional(
    v.pipe(v.string(), v.maxLength(CA_LENGTH_MAX, `expected at most ${CA_LENGTH_MAX} characters`)),
  ),
});
export type OriginTls = v.InferOutput<typeof originTls>;

export const secretName = matching(
  /^\w[\w.-]{0,63}$/,
  'the name of a file in `secrets.directory`, and not the secret itself',
);

/** Each entry is optional, because a preset may give the kind, and the site the rest. */
export const originAuth = v.strictObject({
  kind: v.exactOptional(v.picklist(['s3', 'registry', 'header'])),
  region: v.exactOptional(matching(/^[\w-]{1,64}$/, 'a region, such as "eu-central-1"')),
  name: v.exactOptional(
    v.pipe(
      matching(/^[\w-]{1,128}$/, 'a header name'),
      v.toLowerCase(),
      v.check(
        (name) => !HOP_BY_HOP.has(name) && !/^(?:host|via|expect|range|if-.*|content-length)$/.test(name),
        'Presage manages this header itself',
      ),
    ),
  ),
  secret: v.exactOptional(secretName),
});

export const followedHost = matching(
  /^!?(?:[a-z0-9._*-]{1,253}|\[[\da-f:]{2,45}\])(?::\d{1,5})?$/,
  'a host name in lower case, such as "*.example.net"',
);

/** A server without a path. The result is its URL in normal form. A name alone means HTTPS, if `mayOmitScheme`. */
const server = (expected: string, mayOmitScheme: boolean) =>
  v.pipe(
    v.string(expected),
    v.transform((text) => (mayOmitScheme && !text.includes('://') ? `https://${text}` : text)),
    v.check(
      (text) =>
        /^https?:\/\/(?:\w[\w.-]{0,252}|\[[\da-f:]{2,45}\])(?::\d{1,5})?\/?$/i.test(text) &&
        URL.canParse(text),
      expected,
    ),
    v.transform((text) => new URL(text).origin),
  );

export const fileHosts = v.pipe(
  v.array(
    server(
      'expected a host name or a URL without a path, such as "files.example.net" or "http://10.0.0.6:8080"',
      true,
    ),
    'expected a list, such as ["files.example.net"]',
  ),
  v.maxLength(ORIGINS_MAX, `expected at most ${ORIGINS_MAX} hosts`),
);

export const publicUrl = server('expected a URL without a path, such as "https://crates.example.net"', false);
