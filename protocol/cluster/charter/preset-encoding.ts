import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import type { Charter } from './charter.ts';
import { type Preset, type Rule, rulesSchema } from './rule.ts';
import { SETTING_NAMES, type SettingName } from './rule-settings.ts';

/**
 * Keeps corrected presets readable for earlier releases.
 *
 * A PoP refuses a charter with a setting that it does not know. If a preset gained one, an operator could no longer apply
 * an unchanged file until the last PoP is upgraded. So the document moves such a setting into the name of its rule:
 * `{ name: "static/assets", stripCookies: true }` becomes `{ name: "static/assets/stripCookies.true", key: {} }`. To an
 * earlier release, that is a rule without effect. This applies only to rules of presets that have no other setting.
 */

/** Settings that presets have gained, and without which a PoP serves as its release always has. */
const OPTIONAL: readonly SettingName[] = ['stripCookies', 'keepRemoved', 'staleIfError'];
const PACKED_NAME = /^([^/]+\/[^/]+)\/(\w+)\.(\w+)$/;

function pack(rule: Rule): Rule {
  const [setting, other] = SETTING_NAMES.filter((name) => name in rule);
  if (!setting || other || !OPTIONAL.includes(setting)) return rule;
  const { [setting]: value, ...rest } = rule;
  const name = `${rule.name}/${setting}.${value}`;
  return PACKED_NAME.test(name) ? { ...rest, name, key: {} } : rule;
}

function unpack(rule: Rule): Rule {
  const [, name, stated, text] = PACKED_NAME.exec(rule.name) ?? [];
  const setting = OPTIONAL.find((known) => known === stated);
  if (!name || !setting) return rule;
  const { key: _, ...rest } = rule;
  const unpacked = { ...rest, name, [setting]: text === 'true' || (text !== 'false' && text) };
  if (!v.is(rulesSchema, [unpacked]))
    throw new PresageError('CHARTER_INVALID', `the rule ${rule.name} is invalid`);
  return unpacked;
}

function withPresetRules(charter: Charter, convert: (rule: Rule) => Rule): Charter {
  // A thousand sites may share one preset.
  const converted = new Map<Preset, Preset>();
  function withPreset<Owner extends { readonly preset?: Preset }>(owner: Owner): Owner {
    const { preset } = owner;
    if (!preset) return owner;
    if (!converted.has(preset)) converted.set(preset, { ...preset, rules: preset.rules.map(convert) });
    return { ...owner, preset: converted.get(preset) };
  }
  const sites = charter.sites.map((site) =>
    withPreset(site.trial ? { ...site, trial: withPreset(site.trial) } : site),
  );
  return { ...charter, sites };
}

/** Returns a charter with its presets as the document has them. */
export const packPresets = (charter: Charter): Charter => withPresetRules(charter, pack);

/** Reverses `packPresets`. Throws `CHARTER_INVALID`. */
export const unpackPresets = (charter: Charter): Charter => withPresetRules(charter, unpack);
