import { hash } from 'node:crypto';
import { SITE_RULE } from '../cluster/charter/rule.ts';
import { SETTING_NAMES, SETTINGS, type Setting, type Settings } from '../cluster/charter/rule-settings.ts';
import { linkSettingsOf } from './file-hosts.ts';

/** Length of a config hash that is not empty, hex digits. */
export const CONFIG_HASH_LENGTH = 16;

/** The parts of `EffectiveRules` from which the hash follows. */
interface Shaping {
  readonly settings: Settings;
  readonly sources: readonly { readonly setting: string; readonly rule: { readonly name: string } }[];
  readonly overruledBy: object | undefined;
}

/** See `EffectiveRules`. */
interface Hashes {
  readonly configHash: string;
  readonly formerHashes: readonly string[];
}

/** A site that moves to other servers keeps its stored responses. */
function withoutSiteOrigin({ settings, sources }: Shaping): Settings {
  const isMoved = ({ setting, rule }: Shaping['sources'][number]) =>
    (setting === 'origin' || setting === 'originHost') && rule.name === SITE_RULE;
  const moved: string[] = sources.filter(isMoved).map(({ setting }) => setting);
  return Object.fromEntries(Object.entries(settings).filter(([name]) => !moved.includes(name)));
}

/** Stored replicas and signatures contain the result, so it must stay the same for the settings of a release. */
export function configHashOf(decided: Shaping): string {
  const settings = withoutSiteOrigin(decided);
  const isOverruled = decided.overruledBy !== undefined;
  const parts = SETTING_NAMES.toSorted().flatMap((name) => {
    const part =
      settings[name] === undefined ? undefined : (SETTINGS[name] as Setting).configHash?.(settings[name]);
    return part === undefined ? [] : [[name, part]];
  });
  // Origins that are searched have different files, so their order decides the response.
  if (settings.nextAfter404 && decided.settings.origin) parts.push(['nextAfter404', decided.settings.origin]);
  if (settings.folder) parts.push(['folder', settings.folder.path]);
  return parts.length === 0 && !isOverruled ? '' : digest([isOverruled, parts]);
}

const digest = (parts: unknown): string => hash('sha256', JSON.stringify(parts)).slice(0, CONFIG_HASH_LENGTH);

const narrowed = new WeakMap<Shaping, Map<string, Shaping & Hashes>>();

/** Leaves out of the config hash the `fileHosts` and `publicUrl` on which the response for a path does not depend. */
export function withOwnHash<Rules extends Shaping & Hashes>(rules: Rules, originPath: string): Rules {
  const { fileHosts, publicUrl, ...others } = rules.settings;
  if (!fileHosts && !publicUrl) return rules;
  const { own, former } = linkSettingsOf(rules.settings, originPath);
  const hashOf = (links: Settings) => configHashOf({ ...rules, settings: { ...others, ...links } });
  const known = narrowed.getOrInsertComputed(rules, () => new Map()) as Map<string, Rules>;
  return known.getOrInsertComputed(JSON.stringify(own), () => {
    const formerHashes = [...new Set(former.map(hashOf))];
    return { ...rules, configHash: hashOf(own), formerHashes };
  });
}

/** Returns the hashes of a URL for which the origin gets the path `rewritten`. */
export function rewrittenHashes(rules: Shaping & Hashes, rewritten: string): Hashes {
  const { configHash, formerHashes } = withOwnHash(rules, rewritten);
  const withPath = (inner: string) => digest([inner, rewritten]);
  return { configHash: withPath(configHash), formerHashes: formerHashes.map(withPath) };
}
