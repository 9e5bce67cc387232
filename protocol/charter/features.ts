import * as v from 'valibot';
import { PresageError } from '../errors.ts';
import { decode, encode, messageSpec } from '../wire/codec.ts';
import { rows, siteId } from '../wire/schemas.ts';
import type { Charter, Site } from './charter.ts';

/**
 * A part of the charter that not every release can read. The document lists only the features that it uses, each as a
 * name and a byte string, so a PoP can name a feature that it does not know. The encoding of a released feature never
 * changes: give a new encoding a new name.
 */
interface CharterFeature {
  /** The key in the TOML file, which operators see in messages. */
  readonly name: string;
  /** Encodes the feature's part of a charter. Returns undefined if the charter does not use the feature. */
  encode(charter: Charter): Uint8Array | undefined;
  /** Returns the charter with the encoded part added. Throws `WIRE_*` or `CHARTER_INVALID`. */
  apply(charter: Charter, encoded: Uint8Array): Charter;
}

/** A feature as the document contains it. */
export type FeatureRow = readonly [name: string, encoded: Uint8Array];

export const SITES_MAX = 1024;
/** Maximum number of features in a charter, and length of a name. */
export const FEATURES_MAX = 128;
export const FEATURE_NAME_MAX = 64;

/**
 * Declares an optional key of a site. `pack` returns undefined for the value that an absent key means, so that stating
 * the default needs no newer release.
 */
function siteFeature<K extends keyof Site, S extends v.GenericSchema<unknown, NonNullable<Site[K]>>>(
  key: K,
  schema: S,
  pack: (value: NonNullable<Site[K]>) => unknown,
): CharterFeature {
  const name = `sites.${key}`;
  const spec = messageSpec(name, rows(v.strictTuple([siteId, schema]), SITES_MAX));
  return {
    name,
    encode({ sites }) {
      const used = sites.flatMap(({ id, [key]: value }) => {
        const packed = value === undefined || value === null ? undefined : pack(value);
        return packed === undefined ? [] : [[id, packed]];
      });
      return used.length > 0 ? encode(used) : undefined;
    },
    apply(charter, encoded) {
      const listed = decode(encoded, spec);
      const values = new Map(listed);
      if (charter.sites.filter(({ id }) => values.has(id)).length !== listed.length) {
        throw new PresageError('CHARTER_INVALID', `${name} names an unknown site, or a site twice`);
      }
      const sites = charter.sites.map((site) =>
        values.has(site.id) ? { ...site, [key]: values.get(site.id) } : site,
      );
      return { ...charter, sites };
    },
  };
}

const siteFlag = (key: 'clientAddress' | 'shareCookies', absent: boolean): CharterFeature =>
  siteFeature(key, v.boolean(), (value) => (value === absent ? undefined : value));

/** Append new features. The order is that of the document, so it decides the hash. */
const FEATURES: readonly CharterFeature[] = [
  siteFlag('clientAddress', true),
  siteFlag('shareCookies', false),
];

/** Names of the features that this release can read. */
export const CHARTER_FEATURES: readonly string[] = FEATURES.map(({ name }) => name);

/** Encodes the features that a charter uses. */
export const featureRows = (charter: Charter): FeatureRow[] =>
  FEATURES.flatMap((feature) => {
    const encoded = feature.encode(charter);
    return encoded ? [[feature.name, encoded] as const] : [];
  });

/** Returns the names of the features that a charter uses. */
export const featuresOf = (charter: Charter): string[] => featureRows(charter).map(([name]) => name);

/** Adds encoded features to a charter. Throws `CHARTER_TOO_NEW` for an unknown one, `CHARTER_INVALID` or `WIRE_*`. */
export function withFeatures(base: Charter, listed: readonly FeatureRow[]): Charter {
  const encoded = new Map(listed);
  if (encoded.size !== listed.length) throw new PresageError('CHARTER_INVALID', 'a feature is listed twice');
  const unknown = [...encoded.keys()].filter((name) => !CHARTER_FEATURES.includes(name));
  if (unknown.length > 0) {
    throw new PresageError(
      'CHARTER_TOO_NEW',
      `version ${base.version} of the charter uses ${unknown.join(', ')}, which this release cannot read`,
    );
  }
  return FEATURES.reduce((charter, feature) => {
    const part = encoded.get(feature.name);
    return part ? feature.apply(charter, part) : charter;
  }, base);
}
