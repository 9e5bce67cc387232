import { createPrivateKey, hkdfSync, type KeyObject } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { parse } from 'smol-toml';
import * as v from 'valibot';
import type { AccessKey, Charter, Site } from '../../protocol/cluster/charter/charter.ts';
import { SITES_MAX } from '../../protocol/cluster/charter/features.ts';
import { minuteOf } from '../../protocol/cluster/charter/hours.ts';
import { duration, listOf, readBy, textLike } from '../../protocol/cluster/charter/rule-settings.ts';
import { NETWORKS_MAX } from '../../protocol/cluster/charter/size.ts';
import {
  COMMITTEE_MAX,
  COMMITTEE_SIZE,
  EPOCH_MAX_MS,
  EPOCH_MIN_MS,
} from '../../protocol/cluster/charter/terms.ts';
import type { Genesis } from '../../protocol/cluster/membership/genesis.ts';
import { rawPublicKey } from '../../protocol/cluster/membership/pop-key.ts';
import { coded, PresageError } from '../../protocol/core/errors.ts';
import type { RegionId } from '../../protocol/core/ids.ts';
import { parseNetwork } from '../../protocol/core/networks.ts';
import { parseRate, printDuration } from '../config/units.ts';
import { acmeTable } from './acme-toml.ts';
import { chosenSecretOf, FIRST_ACCESS_KEY, withInherited } from './delegated-secrets.ts';
import { readSite, type WrittenAccessKey } from './site-toml.ts';
import { readTable } from './toml-issues.ts';

const region = textLike(/^[a-z0-9][a-z0-9-]{0,31}$/, 'at most 32 lower-case letters, digits and hyphens');
const whole = (min: number, max = Number.MAX_SAFE_INTEGER) =>
  v.pipe(v.number(), v.safeInteger(), v.minValue(min), v.maxValue(max));
const budget = v.optional(v.pipe(readBy(parseRate), v.minValue(1024, 'expected at least "1KiB/s"')));
const cidr = readBy((raw) => {
  try {
    parseNetwork(raw as string);
    return raw as string;
  } catch {
    throw new Error('expected a network such as "192.0.2.0/24"');
  }
});
const dailyWindow = v.pipe(
  v.string(),
  v.regex(
    /^([01]\d|2[0-3]):[0-5]\d-(([01]\d|2[0-3]):[0-5]\d|24:00)$/,
    'expected a window such as "23:00-06:00"',
  ),
  v.transform((text) => [minuteOf(text.slice(0, 5)), minuteOf(text.slice(6))] as const),
);
const regionHours = v.strictObject({
  timeZone: v.optional(v.string(), 'UTC'),
  offPeak: v.optional(listOf(dailyWindow, 24), []),
  peakBudget: budget,
  offPeakBudget: budget,
});
/** The charter as an operator writes it in TOML. */
export const charterTable = v.strictObject({
  version: v.optional(whole(1), 1),
  epoch: v.optional(
    v.pipe(
      duration,
      v.check(
        (ms) => ms >= EPOCH_MIN_MS && ms <= EPOCH_MAX_MS,
        `expected "${printDuration(EPOCH_MIN_MS)}" to "${printDuration(EPOCH_MAX_MS)}"`,
      ),
    ),
    '30s',
  ),
  horizon: v.optional(v.pipe(duration, v.minValue(1000, 'expected at least "1s"')), '2h'),
  committee: v.optional(whole(0, COMMITTEE_MAX), COMMITTEE_SIZE),
  regions: v.pipe(listOf(region), v.minLength(1, 'expected at least one region')),
  defaultRegion: v.optional(region),
  nearest: v.optional(v.boolean()),
  distances: v.optional(v.record(region, v.record(v.string(), whole(0, 60_000))), {}),
  countries: v.optional(
    v.record(textLike(/^[A-Z]{2}$/, 'a country code in capitals, such as DE'), region),
    {},
  ),
  networks: v.optional(listOf(v.strictObject({ cidr, region }), NETWORKS_MAX), []),
  hours: v.optional(v.record(region, regionHours), {}),
  acme: v.exactOptional(acmeTable),
  sites: v.optional(listOf(v.looseObject({}), SITES_MAX), []),
});

/** PKCS #8 encoding of an Ed25519 private key, up to its seed (RFC 8410 §7). */
const PKCS8_PREFIX = '302e020100300506032b657004220420';

const fromHex = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, 'hex'));

/**
 * Parses a charter. Throws `CHARTER_INVALID` with the invalid key and its value. Omitted secrets of sites and access keys
 * are derived from the operator's key and their ids, so they are the same in every version. `previous` is the charter
 * that this one replaces. Files are relative to `directory`.
 */
export function charterFromToml(
  text: string,
  cluster: string,
  genesis: Genesis,
  operator: KeyObject,
  previous?: Charter,
  directory?: string,
  inherited?: Charter,
): Charter {
  let raw: Record<string, unknown>;
  try {
    raw = parse(text);
  } catch (error) {
    throw new PresageError('CHARTER_INVALID', coded(error).message, {}, error);
  }
  return charterFromTable(withInherited(raw, inherited), cluster, genesis, operator, previous, directory);
}

/** Like `charterFromToml`, for TOML that is already parsed. */
export function charterFromTable(
  raw: unknown,
  cluster: string,
  genesis: Genesis,
  operator: KeyObject,
  previous?: Charter,
  directory?: string,
): Charter {
  const { epoch, horizon, regions, defaultRegion, nearest, countries, networks, hours, sites, ...unchanged } =
    readTable(charterTable, raw);
  // A cluster from before this key keeps its routes.
  const isNearestUsual =
    defaultRegion === undefined && (previous ? previous.nearest : unchanged.version === 1);
  return {
    ...unchanged,
    ...((nearest ?? isNearestUsual) && { nearest: true }),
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
    sites: sites
      .map((table, at) => readSite(table, at, directory))
      .map(
        ({ id, secret, accessKeys, ...rest }): Site => ({
          ...rest,
          id,
          ...(rest.private && {
            accessKeys: (accessKeys ?? [FIRST_ACCESS_KEY]).map((key) =>
              accessKey(operator, genesis, { id, allow: rest.allow }, key, previous),
            ),
          }),
          secret: secret
            ? fromHex(secret)
            : (chosenSecretOf(previous, id) ?? siteSecret(operator, genesis, id)),
        }),
      ),
  };
}

export const siteSecret = (operator: KeyObject, genesis: Genesis, id: string): Uint8Array =>
  derived(operator, genesis, `presage/site-secret/1 ${id}`);

function accessKey(
  operator: KeyObject,
  genesis: Genesis,
  site: { readonly id: string; readonly allow: readonly string[] },
  given: WrittenAccessKey,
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
