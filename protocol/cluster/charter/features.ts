import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import type { SiteId } from '../../core/ids.ts';
import { isAddress } from '../../core/networks.ts';
import { decode, encode, messageSpec } from '../../core/wire/codec.ts';
import { rows, siteId, text } from '../../core/wire/schemas.ts';
import { ACME, nameList } from './acme.ts';
import type { Charter, Site } from './charter.ts';
import { foldersSchema } from './folder.ts';
import { secretName } from './origin-settings.ts';
import { packPresets, unpackPresets } from './preset-encoding.ts';
import { presetSchema, RULES_LENGTH_MAX, type Rule, rulesSchema, shadowRulesSchema } from './rule.ts';
import { SETTING_NAMES, type SettingName } from './rule-settings.ts';
import { DELEGATED } from './terms.ts';
import { VARIABLES } from './variables.ts';
import { watchIntervalMs, watchList } from './watch.ts';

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
    apply: (charter, encoded) => withSiteValues(charter, key, decode(encoded, spec)),
  };
}

function withSiteValues(
  charter: Charter,
  key: keyof Site,
  listed: readonly (readonly [SiteId, unknown])[],
): Charter {
  const values = new Map(listed);
  if (charter.sites.filter(({ id }) => values.has(id)).length !== listed.length) {
    throw new PresageError('CHARTER_INVALID', `sites.${key} names an unknown site, or a site twice`);
  }
  const sites = charter.sites.map((site) =>
    values.has(site.id) ? { ...site, [key]: values.get(site.id) } : site,
  );
  return { ...charter, sites };
}

/**
 * Declares a key of a site that contains rules. They are encoded as the operator wrote them, in JSON, so that one schema
 * checks the TOML file and the document. Sites with equal rules share one text.
 */
function rulesFeature(
  key: 'rules' | 'preset' | 'trial' | 'folders',
  schema: v.GenericSchema,
): CharterFeature {
  const name = `sites.${key}`;
  const json = v.pipe(
    text(RULES_LENGTH_MAX),
    v.parseJson(),
    v.check((value) => v.is(schema, value), 'invalid rules'),
  );
  const spec = messageSpec(name, rows(v.strictTuple([json, rows(siteId, SITES_MAX)]), SITES_MAX));
  return {
    name,
    encode({ sites }) {
      const users = new Map<string, SiteId[]>();
      for (const { id, [key]: value } of sites) {
        if (value === undefined) continue;
        const written = JSON.stringify(value);
        if (!users.get(written)?.push(id)) users.set(written, [id]);
      }
      return users.size > 0 ? encode([...users]) : undefined;
    },
    apply(charter, encoded) {
      const listed = decode(encoded, spec).flatMap(([value, ids]) => ids.map((id) => [id, value] as const));
      return withSiteValues(charter, key, listed);
    },
  };
}

/** Marks that a rule uses something, so that a release that cannot read this can name it. */
const ruleFeature = (name: string, isUsedBy = (rule: Rule) => name in rule): CharterFeature => ({
  name: `rules.${name}`,
  encode({ sites }) {
    const rules = sites.flatMap(({ rules, preset, trial, folders = [] }) => [
      ...[rules, preset?.rules, trial?.rules, trial?.preset?.rules].flatMap((list) => list ?? []),
      ...folders.flatMap((folder) => [{ name: '', ...folder.settings }, ...(folder.preset?.rules ?? [])]),
    ]);
    return rules.some(isUsedBy) ? encode(true) : undefined;
  },
  apply: (charter) => charter,
});

const siteFlag = (
  key: 'clientAddress' | 'shareCookies' | 'warm' | 'spotChecks',
  absent: boolean,
): CharterFeature => siteFeature(key, v.boolean(), (value) => (value === absent ? undefined : value));

const acmeFeature: CharterFeature = {
  name: 'acme',
  encode: ({ acme }) => acme && ACME.encode(acme),
  apply: (charter, encoded) => ({ ...charter, acme: ACME.decode(encoded) }),
};

const EXTERNAL_ACCOUNT = messageSpec(
  'acme.externalAccount',
  v.pipe(
    text(64),
    v.check((name) => v.is(secretName, name), 'name of a secret'),
  ),
);
const externalAccountFeature: CharterFeature = {
  name: 'acme.externalAccount',
  encode: ({ acme }) => (acme?.externalAccount ? encode(acme.externalAccount) : undefined),
  apply(charter, encoded) {
    if (!charter.acme) throw new PresageError('CHARTER_INVALID', 'acme.externalAccount needs [acme]');
    return { ...charter, acme: { ...charter.acme, externalAccount: decode(encoded, EXTERNAL_ACCOUNT) } };
  },
};

/** Append new features. The order is that of the document, so it decides the hash. */
const FEATURES: readonly CharterFeature[] = [
  siteFlag('clientAddress', true),
  siteFlag('shareCookies', false),
  acmeFeature,
  siteFeature('certificate', v.literal('auto'), (value) => value),
  siteFeature('certificateNames', nameList, (names) => (names.length > 0 ? names : undefined)),
  rulesFeature('rules', rulesSchema),
  rulesFeature('preset', presetSchema),
  ...SETTING_NAMES.map((setting) => ruleFeature(setting)),
  siteFeature('watch', watchList, (entries) => entries),
  siteFeature('watchInterval', watchIntervalMs, (ms) => ms),
  siteFlag('warm', true),
  ruleFeature('clientAddress.passed', ({ clientAddress }) => clientAddress === 'passed'),
  externalAccountFeature,
  rulesFeature('trial', shadowRulesSchema),
  siteFlag('spotChecks', true),
  siteFeature(
    'ownAddress',
    v.union([v.literal(false), v.pipe(text(64), v.check(isAddress))]),
    (value) => value,
  ),
  siteFeature('dnsPops', v.literal(2), (count) => (count === 1 ? undefined : count)),
  ...['country', 'type', 'status', 'ignoreCase'].map((name) => ruleFeature(name)),
  ruleFeature('variables', (rule) =>
    Object.entries(VARIABLES).some(([setting, names]) =>
      JSON.stringify(rule[setting as SettingName])?.match(names),
    ),
  ),
  ruleFeature('requestHeaders.via', ({ requestHeaders }) =>
    Object.keys(requestHeaders ?? {}).some((name) => name.toLowerCase() === 'via'),
  ),
  ruleFeature('overflow.downloads', ({ overflow }) => overflow === 'downloads'),
  rulesFeature('folders', foldersSchema),
  {
    // Most of this preset is code, without which a PoP would store files that no client can use.
    name: 'preset.huggingface',
    encode: ({ sites }) =>
      sites
        .flatMap((site) => [site, ...(site.folders ?? [])])
        .some(({ preset }) => preset?.name === 'huggingface')
        ? encode(true)
        : undefined,
    apply: (charter) => charter,
  },
];

/** Names of the features that this release can read. */
export const CHARTER_FEATURES: readonly string[] = [...FEATURES.map(({ name }) => name), DELEGATED];

/** Encodes the features that a charter uses. */
export function featureRows(charter: Charter): FeatureRow[] {
  const packed = packPresets(charter);
  return FEATURES.flatMap((feature) => {
    const encoded = feature.encode(packed);
    return encoded ? [[feature.name, encoded] as const] : [];
  });
}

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
  const packed = FEATURES.reduce((charter, feature) => {
    const part = encoded.get(feature.name);
    return part ? feature.apply(charter, part) : charter;
  }, base);
  return unpackPresets(packed);
}
