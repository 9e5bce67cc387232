import { createPrivateKey, hkdfSync, type KeyObject } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { parse } from 'smol-toml';
import * as v from 'valibot';
import { type AccessKey, type Charter, type Site, VERIFY_RULES } from '../../protocol/charter/charter.ts';
import { minuteOf } from '../../protocol/charter/hours.ts';
import { COMMITTEE_MAX, COMMITTEE_SIZE } from '../../protocol/charter/terms.ts';
import { coded, PresageError } from '../../protocol/errors.ts';
import type { RegionId, SiteId } from '../../protocol/ids.ts';
import type { Genesis } from '../../protocol/membership/genesis.ts';
import { rawPublicKey } from '../../protocol/membership/pop-key.ts';
import { parseDuration, parseRate } from '../config/units.ts';

const hex32 = v.pipe(v.string(), v.regex(/^[0-9a-fA-F]{64}$/, '64 hex digits'));
const texts = v.array(v.string());
/** A number with a unit. */
const quantity = (read: (raw: unknown) => number) =>
  v.pipe(
    v.union([v.string(), v.number()]),
    v.rawTransform(({ dataset, addIssue, NEVER }) => {
      try {
        return read(dataset.value);
      } catch (error) {
        addIssue({ message: (error as Error).message });
        return NEVER;
      }
    }),
  );
const duration = quantity(parseDuration);
const budget = v.optional(v.pipe(quantity(parseRate), v.minValue(1024, 'at least 1KiB/s')));
const dailyWindow = v.pipe(
  v.string(),
  v.regex(/^([01]\d|2[0-3]):[0-5]\d-(([01]\d|2[0-3]):[0-5]\d|24:00)$/, 'a window such as "23:00-06:00"'),
  v.transform((text) => [minuteOf(text.slice(0, 5)), minuteOf(text.slice(6))] as const),
);
const regionHours = v.strictObject({
  timeZone: v.optional(v.string(), 'UTC'),
  offPeak: v.optional(v.array(dailyWindow), []),
  peakBudget: budget,
  offPeakBudget: budget,
});
const normalise = v.strictObject({
  dropParameters: v.optional(texts, []),
  sortParameters: v.optional(v.boolean(), false),
  ignoreQuery: v.optional(v.boolean(), false),
});
const site = v.strictObject({
  id: v.string(),
  hosts: texts,
  origin: v.string(),
  originHost: v.optional(v.string()),
  originPrice: v.optional(duration),
  secret: v.optional(hex32),
  normalise: v.optional(normalise, {}),
  allow: v.optional(texts, ['*']),
  verify: v.exactOptional(v.picklist(VERIFY_RULES)),
  httpsRedirect: v.exactOptional(v.boolean()),
  clientAddress: v.exactOptional(v.boolean()),
  shareCookies: v.exactOptional(v.boolean()),
  private: v.optional(v.boolean(), false),
  accessKeys: v.optional(
    v.array(
      v.union([
        v.string(),
        v.strictObject({
          id: v.string(),
          secret: v.pipe(v.string(), v.regex(/^([0-9a-fA-F]{2}){32,64}$/, '64 to 128 hex digits')),
        }),
        v.strictObject({ id: v.string(), publicKey: hex32 }),
      ]),
    ),
  ),
  shield: v.optional(v.picklist(['home', 'off']), 'home'),
  prefetch: v.optional(v.boolean(), true),
  cutOff: v.optional(v.picklist(['serve-stale', 'revalidate']), 'serve-stale'),
  zone: v.optional(v.string()),
});
/** The charter as an operator writes it in TOML. */
const schema = v.strictObject({
  version: v.pipe(v.number(), v.safeInteger(), v.minValue(1)),
  epoch: v.optional(duration, '30s'),
  horizon: v.optional(duration, '2h'),
  committee: v.optional(
    v.pipe(v.number(), v.integer(), v.minValue(0), v.maxValue(COMMITTEE_MAX)),
    COMMITTEE_SIZE,
  ),
  regions: v.pipe(texts, v.minLength(1)),
  defaultRegion: v.optional(v.string()),
  distances: v.optional(v.record(v.string(), v.record(v.string(), v.number())), {}),
  countries: v.optional(v.record(v.string(), v.string()), {}),
  networks: v.optional(v.array(v.strictObject({ cidr: v.string(), region: v.string() })), []),
  hours: v.optional(v.record(v.string(), regionHours), {}),
  sites: v.optional(v.array(site), []),
});

/** Id of the access key of a private site that lists none. */
const FIRST_ACCESS_KEY = '1';
/** PKCS #8 encoding of an Ed25519 private key, up to its seed (RFC 8410 §7). */
const PKCS8_PREFIX = '302e020100300506032b657004220420';

const fromHex = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, 'hex'));

/**
 * Parses a charter. Throws `CHARTER_INVALID` with the name of the invalid key. Omitted secrets of sites and access keys
 * are derived from the operator's key and their ids, so they are the same in every version. `previous` is the charter
 * that this one replaces.
 */
export function charterFromToml(
  text: string,
  cluster: string,
  genesis: Genesis,
  operator: KeyObject,
  previous?: Charter,
): Charter {
  let raw: unknown;
  try {
    raw = parse(text);
  } catch (error) {
    throw new PresageError('CHARTER_INVALID', coded(error).message, {}, error);
  }
  return charterFromTable(raw, cluster, genesis, operator, previous);
}

/** Like `charterFromToml`, for TOML that is already parsed. */
export function charterFromTable(
  raw: unknown,
  cluster: string,
  genesis: Genesis,
  operator: KeyObject,
  previous?: Charter,
): Charter {
  const result = v.safeParse(schema, raw, { abortEarly: true });
  if (!result.success) {
    const [issue] = result.issues;
    throw new PresageError('CHARTER_INVALID', `${v.getDotPath(issue) ?? 'charter'}: ${issue.message}`);
  }
  const { epoch, horizon, regions, defaultRegion, countries, networks, hours, sites, ...unchanged } =
    result.output;
  return {
    ...unchanged,
    cluster,
    epochMs: epoch,
    horizonMs: horizon,
    regions: regions as RegionId[],
    networks: networks.map(({ cidr, region }) => ({ cidr, region: region as RegionId })),
    countries: countries as Record<string, RegionId>,
    defaultRegion: (defaultRegion ?? regions[0]) as RegionId,
    hours: Object.entries(hours).map(([region, { peakBudget = null, offPeakBudget = null, ...times }]) => ({
      region: region as RegionId,
      ...times,
      peakBudget,
      offPeakBudget,
    })),
    sites: sites.map(
      ({ id, secret, originHost, originPrice, zone, accessKeys, ...rest }): Site => ({
        ...rest,
        id: id as SiteId,
        ...(rest.private && {
          accessKeys: (accessKeys ?? [FIRST_ACCESS_KEY]).map((key) =>
            accessKey(operator, genesis, { id, allow: rest.allow }, key, previous),
          ),
        }),
        ...(originHost !== undefined && { originHost }),
        ...(originPrice !== undefined && { originPrice }),
        ...(zone !== undefined && { zone }),
        secret: secret ? fromHex(secret) : siteSecret(operator, genesis, id),
      }),
    ),
  };
}

const siteSecret = (operator: KeyObject, genesis: Genesis, id: string): Uint8Array =>
  derived(operator, genesis, `presage/site-secret/1 ${id}`);

function accessKey(
  operator: KeyObject,
  genesis: Genesis,
  site: { readonly id: string; readonly allow: readonly string[] },
  given: string | { id: string; secret: string } | { id: string; publicKey: string },
  previous: Charter | undefined,
): AccessKey {
  if (typeof given !== 'string') {
    return 'publicKey' in given
      ? { id: given.id, publicKey: fromHex(given.publicKey) }
      : { id: given.id, secret: fromHex(given.secret) };
  }
  const shared = {
    id: given,
    secret: derived(operator, genesis, `presage/access-key/1 ${site.id} ${given}`),
  };
  if (site.allow.includes('*')) return shared;
  // The first release derived a secret for such sites too. Its URLs must keep working until the key is removed.
  const before = previous?.sites.find(({ id }) => id === site.id);
  if (
    before &&
    !before.allow.includes('*') &&
    before.accessKeys?.some((key) => isDeepStrictEqual(key, shared))
  )
    return shared;
  // Every PoP can read the charter, so a secret would give access to the PoPs that the site excludes.
  return { id: given, publicKey: rawPublicKey(derivedSigningKey(operator, genesis, site.id, given)) };
}

/** Returns the private half of an Ed25519 access key for which the charter states only an id. */
export function derivedSigningKey(
  operator: KeyObject,
  genesis: Genesis,
  site: string,
  id: string,
): KeyObject {
  const seed = derived(operator, genesis, `presage/access-key/ed25519/1 ${site} ${id}`);
  return createPrivateKey({
    key: Buffer.concat([fromHex(PKCS8_PREFIX), seed]),
    format: 'der',
    type: 'pkcs8',
  });
}

function derived(operator: KeyObject, genesis: Genesis, info: string): Uint8Array {
  const seed = Buffer.from(operator.export({ format: 'jwk' }).d ?? '', 'base64url');
  return new Uint8Array(hkdfSync('sha256', seed, genesis, info, 32));
}
