import * as v from 'valibot';
import type { AccessKey } from '../cluster/charter/charter.ts';
import { attempt } from '../core/attempt.ts';
import { algorithmOf, isSignedBy, type SigningKey, signText } from './access-key.ts';

/** Maximum length of a token, characters. */
const TOKEN_MAX = 4096;
/** Maximum number of paths in one token. */
const PATHS_MAX = 64;

/**
 * Claims of a bearer token: a JSON Web Token (RFC 7519) in compact form (RFC 7515), signed with HS256 or EdDSA.
 * The key determines the algorithm, whatever the token says (RFC 8725 §3.1).
 */
export interface TokenClaims {
  /** Id of the site. */
  readonly site: string;
  /** Unix seconds. */
  readonly expires: number;
  /** Paths that it opens, all of the site by default; one that ends in `/` opens all below it. */
  readonly paths?: readonly string[];
}

const headerSchema = v.object({
  alg: v.picklist(['HS256', 'EdDSA']),
  kid: v.optional(v.string()),
  // RFC 7515 §4.1.11: an extension that must be understood, and is not, makes the token invalid.
  crit: v.optional(v.never()),
});
const path = v.pipe(v.string(), v.startsWith('/'));
const claimsSchema = v.object({
  aud: v.union([v.string(), v.array(v.string())]),
  exp: v.pipe(v.number(), v.finite()),
  nbf: v.optional(v.pipe(v.number(), v.finite())),
  paths: v.optional(v.pipe(v.array(path), v.maxLength(PATHS_MAX))),
});

export function mintToken(key: SigningKey, { site, expires, paths }: TokenClaims): string {
  const input = `${base64({ alg: algorithmOf(key), typ: 'JWT', kid: key.id })}.${base64({
    aud: site,
    exp: expires,
    ...(paths && { paths }),
  })}`;
  return `${input}.${signText(key, input).toString('base64url')}`;
}

/** Why a token is rejected. `outside`: it is valid, but not for this path. */
export type TokenFault = 'malformed' | 'unknown-key' | 'mismatch' | 'expired' | 'audience' | 'outside';

/** Checks whether a token gives access to a path of a site. Returns undefined if it does. */
export function checkToken(
  token: string,
  keys: readonly AccessKey[],
  site: string,
  resource: string,
  nowSeconds: number,
): TokenFault | undefined {
  const [, head = '', body = '', signature = ''] =
    token.length <= TOKEN_MAX ? (COMPACT.exec(token) ?? []) : [];
  const header = v.safeParse(headerSchema, parsed(head));
  if (!header.success) return 'malformed';
  const { alg, kid } = header.output;
  const candidates = keys.filter((key) => key.id === (kid ?? key.id) && algorithmOf(key) === alg);
  if (candidates.length === 0) return 'unknown-key';
  const given = Buffer.from(signature, 'base64url');
  if (given.length !== (alg === 'HS256' ? 32 : 64)) return 'malformed';
  const input = `${head}.${body}`;
  if (!candidates.some((key) => isSignedBy(key, input, given))) return 'mismatch';
  const claims = v.safeParse(claimsSchema, parsed(body));
  if (!claims.success) return 'malformed';
  const { aud, exp, nbf, paths } = claims.output;
  if (nowSeconds >= exp || (nbf !== undefined && nowSeconds < nbf)) return 'expired';
  if (!(Array.isArray(aud) ? aud.includes(site) : aud === site)) return 'audience';
  const bare = resource.split('?', 1)[0] ?? '';
  const open = paths?.some((each) => (each.endsWith('/') ? bare.startsWith(each) : bare === each)) ?? true;
  return open ? undefined : 'outside';
}

const COMPACT = /^([\w-]*)\.([\w-]*)\.([\w-]*)$/;
const base64 = (value: unknown): string => Buffer.from(JSON.stringify(value)).toString('base64url');

function parsed(part: string): unknown {
  return attempt(() => JSON.parse(Buffer.from(part, 'base64url').toString('utf8')));
}
