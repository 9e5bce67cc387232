import * as v from 'valibot';
import { type Site, VERIFY_RULES } from '../../protocol/cluster/charter/charter.ts';
import { FOLDERS_MAX, type Folder, NO_ORIGIN } from '../../protocol/cluster/charter/folder.ts';
import { OWN_HOST, origins } from '../../protocol/cluster/charter/origin-settings.ts';
import { RULES_MAX, type Rule, SITE_RULE } from '../../protocol/cluster/charter/rule.ts';
import {
  clientAddress,
  duration,
  listOf,
  SETTING_NAMES,
  textLike,
} from '../../protocol/cluster/charter/rule-settings.ts';
import { HOSTS_MAX } from '../../protocol/cluster/charter/size.ts';
import type { SiteId } from '../../protocol/core/ids.ts';
import { isAddress } from '../../protocol/core/networks.ts';
import { alwaysActs } from '../../protocol/sites/actions.ts';
import { effectiveRulesOf } from '../../protocol/sites/effective-rules.ts';
import { filesPathOf } from '../../protocol/sites/file-hosts.ts';
import { withFolder } from '../../protocol/sites/folders.ts';
import { routesOf } from '../../protocol/sites/origins.ts';
import { SITE_HOST } from '../config/kinds.ts';
import { certificateKeys } from './acme-toml.ts';
import { checkOnlyFolders, readFolders } from './folder-toml.ts';
import { checkRoutes, withAuthorities } from './origin-toml.ts';
import { withPages } from './page-toml.ts';
import { chosenPreset, DEFAULTS, impliedUrlOf, withPublicOrigin } from './preset-toml.ts';
import { RULES, rulesIn, type Table, TRIAL } from './rule-toml.ts';
import { invalid, readTable } from './toml-issues.ts';
import { resolveTtl } from './ttl-alias.ts';

/** A `[[sites]]` table as a site. Its secrets are still as written, because omitted ones come from the operator's key. */
export interface WrittenSite extends Omit<Site, 'secret' | 'accessKeys'> {
  readonly secret?: string;
  readonly accessKeys?: readonly WrittenAccessKey[];
}

export type WrittenAccessKey = v.InferOutput<typeof accessKey>;

const name = (expected: string) => textLike(/^.{1,253}$/s, expected);
const hex32 = textLike(/^[0-9a-fA-F]{64}$/, '64 hex digits');
const keyId = textLike(/^[\w.-]{1,32}$/, 'an id of 1 to 32 letters, digits, dots, underscores and hyphens');
const accessKey = v.union(
  [
    keyId,
    v.strictObject({ id: keyId, secret: textLike(/^([0-9a-fA-F]{2}){32,64}$/, '64 to 128 hex digits') }),
    v.strictObject({ id: keyId, publicKey: hex32 }),
  ],
  'expected an id in quotes, { id, secret } or { id, publicKey }',
);

/** Keys that become fields of `Site`. The other settings become a rule. */
const FIELDS = {
  id: textLike(
    /^[a-z0-9][a-z0-9._-]{0,63}$/,
    'at most 64 lower-case letters, digits, dots, underscores and hyphens',
  ),
  hosts: listOf(textLike(SITE_HOST, 'a host name in lower case without scheme and port, or "*"'), HOSTS_MAX),
  origin: v.lazy((raw) =>
    Array.isArray(raw)
      ? v.pipe(
          origins,
          v.transform(([first = '']) => first),
        )
      : textLike(/^https?:\/\/[^\s/?#]+/, 'a URL that starts with http:// or https://, or a list of them'),
  ),
  originHost: v.exactOptional(name('a host name')),
  ...DEFAULTS,
  originPrice: v.exactOptional(duration),
  secret: v.exactOptional(hex32),
  allow: v.optional(listOf(name('the name of a PoP, or "*"'), 1024), ['*']),
  verify: v.exactOptional(v.picklist(VERIFY_RULES)),
  ...certificateKeys,
  httpsRedirect: v.exactOptional(v.boolean()),
  clientAddress: v.exactOptional(clientAddress),
  ownAddress: v.exactOptional(
    v.custom<string | false>(
      (raw) => raw === false || (typeof raw === 'string' && isAddress(raw)),
      'expected an IP address in quotes, such as "192.0.2.7", or false to state none',
    ),
  ),
  shareCookies: v.exactOptional(v.boolean()),
  warm: v.exactOptional(v.boolean()),
  dnsPops: v.exactOptional(v.picklist([1, 2])),
  spotChecks: v.exactOptional(v.boolean()),
  private: v.optional(v.boolean(), false),
  accessKeys: v.exactOptional(listOf(accessKey, 16)),
  shield: v.optional(v.picklist(['auto', 'home', 'off']), 'auto'),
  cutOff: v.optional(v.picklist(['serve-stale', 'revalidate']), 'serve-stale'),
  zone: v.exactOptional(name('the name of a DNS zone')),
};

/** A site as an operator writes it in TOML. */
export const siteTable = v.strictObject({
  ...RULES,
  ...FIELDS,
  ...TRIAL,
  preset: v.exactOptional(v.string()),
  folders: v.exactOptional(
    listOf(v.looseObject({}, 'expected a table such as { path = "/debian/", origin = "…" }'), FOLDERS_MAX),
  ),
});

/**
 * Reads a `[[sites]]` table, with the preset that it names. Throws `CHARTER_INVALID` with the site, the rule, the key
 * and its value. `position` counts from 0, and names a site without an id. Files are relative to `directory`.
 */
export function readSite(written: Table, position = 0, directory = '.'): WrittenSite {
  const whole = readAsLive(written, position, directory);
  const isPresetShadowed = written.trial === true;
  if (isPresetShadowed && !whole.preset)
    throw invalid(
      `site ${whole.id}`,
      'trial = true: on a site, it applies to the preset; add a `preset`, or move it into a rule',
    );
  const { preset: _, ...withoutPreset } = written;
  const { rules: all = [], ...site } = isPresetShadowed
    ? readAsLive(withWayToOrigin(withoutPreset, whole), position, directory)
    : whole;
  const marked = (all as (Rule & { trial?: boolean })[]).map(({ trial, ...own }, at) => ({ trial, own, at }));
  const rules = marked.filter(({ trial }) => !trial).map(({ own }) => own);
  const tried = marked.filter(({ trial }) => trial);
  const live = { ...site, ...(rules.length > 0 && { rules }) };
  if (tried.length === 0 && !isPresetShadowed) return live;
  checkRoutes(live, `site ${site.id}`);
  const ofPreset = isPresetShadowed && whole.preset && { preset: whole.preset, normalise: whole.normalise };
  return {
    ...live,
    trial: { rules: tried.map(({ own }) => own), positions: tried.map(({ at }) => at), ...ofPreset },
  };
}

/**
 * Gives a site whose preset is in shadow mode what that needs to reach the origin. The kind of `originAuth` refuses all
 * writes, so it comes only with a site's own `originAuth`, which would be incomplete without it.
 */
function withWayToOrigin(table: Table, whole: WrittenSite): Table {
  const [{ originHost, originAuth }] = routesOf(whole);
  const needsKind =
    originAuth?.kind &&
    whole.rules?.some((rule) => rule.originAuth && (rule.name === SITE_RULE || !rule.origin));
  return {
    ...(originHost && { originHost }),
    ...table,
    ...(needsKind && { originAuth: { kind: originAuth.kind, ...(table.originAuth as object) } }),
  };
}

/** Reads a site as if nothing were in shadow mode. Its rules keep that key. */
function readAsLive(written: Table, position: number, directory: string): WrittenSite {
  const whole = withMoreRules(written);
  // Only a private site uses access keys, so nothing in those of another one can be wrong.
  const { accessKeys: _, ...withoutKeys } = whole;
  const given = whole.private === true ? whole : withoutKeys;
  const where = `site ${v.is(FIELDS.id, given.id) ? given.id : position + 1}`;
  // Checking each of far too many rules would take seconds.
  if (Array.isArray(given.rules) && given.rules.length > RULES_MAX)
    throw invalid(where, `it has ${given.rules.length} rules, and may have at most ${RULES_MAX}`);
  const hasOnlyFolders =
    given.origin === undefined && Array.isArray(given.folders) && given.folders.length > 0;
  if (hasOnlyFolders) checkOnlyFolders(given, where);
  const stated = withPages(
    resolveTtl(hasOnlyFolders ? { ...given, origin: NO_ORIGIN } : given, where),
    directory,
    where,
  );
  readTable(siteTable, stated, where);
  const { preset, defaults, forOrigin } = chosenPreset(stated, where);
  const known = withPublicOrigin(stated, forOrigin);
  const table = known.fileHosts && preset?.name === 'cargo' ? { ...impliedUrlOf(stated), ...known } : known;
  const folders = readFolders(stated, directory, where);
  const normalise = { ...(defaults.normalise as Table), ...(table.normalise as Table) };
  const {
    originHost,
    clientAddress: address,
    watch = [],
    ...fields
  } = readTable(v.object(FIELDS), { ...defaults, ...table, normalise }, where);
  const onSite = SETTING_NAMES.filter((setting) => !(setting in FIELDS));
  // Every release reads one origin and a fixed `originHost`. Anything else needs the order of the rules.
  const isList = Array.isArray(table.origin) && table.origin.length > 1;
  const isHostRuled = isList || preset !== undefined || table.trial === true || originHost === OWN_HOST;
  if (isList) onSite.push('origin');
  if (isHostRuled) onSite.push('originHost');
  if (address === 'passed') onSite.push('clientAddress');
  const rules = rulesIn(table, onSite, where).map((own) => withAuthorities(own, directory, where));
  const site = {
    ...fields,
    id: fields.id as SiteId,
    ...(originHost !== undefined && !isHostRuled && { originHost }),
    ...(typeof address === 'boolean' && { clientAddress: address }),
    ...(watch.length > 0 && { watch }),
    ...(rules.length > 0 && { rules }),
    ...(preset && { preset }),
    ...(folders.length > 0 && { folders }),
  };
  checkRoutes(site, where);
  // Drop the preset's file hosts if the rules allow only the index, or no client could follow its links.
  if (table.fileHosts && !stated.fileHosts && refusesFiles(site))
    return readAsLive({ ...written, fileHosts: [] }, position, directory);
  const tables = (stated.folders ?? []) as Table[];
  const closed = folders.map(
    (one, at) => one.settings.fileHosts && !tables[at]?.fileHosts && refusesFiles(site, one),
  );
  if (closed.some(Boolean))
    return readAsLive(
      {
        ...written,
        folders: (written.folders as Table[]).map((one, at) =>
          closed[at] ? { ...one, fileHosts: [] } : one,
        ),
      },
      position,
      directory,
    );
  const isOwn = (url: URL | null) => !url || site.hosts.includes('*') || site.hosts.includes(url.hostname);
  const foreign = watch.find((entry) => !isOwn(URL.parse(entry)));
  if (foreign)
    throw invalid(
      where,
      `watch = ${JSON.stringify(foreign)}: expected a path, or a URL with one of \`hosts\``,
    );
  return site;
}

/** Whether rules that are not in shadow mode respond to every request for the file hosts of a site, or of its folder. */
function refusesFiles(
  { hosts, rules = [], folders }: Pick<Site, 'hosts' | 'rules' | 'folders'>,
  folder?: Folder,
): boolean {
  const live = {
    rules: rules.filter((own: Rule & { trial?: boolean }) => !own.trial),
    ...(folders && { folders }),
  };
  return hosts.every((host) => {
    const { fileHosts = [] } = effectiveRulesOf(live, host, withFolder(folder, '/')).settings;
    const paths = fileHosts.map((server) => withFolder(folder, `${filesPathOf(server)}/`));
    return paths.every((path) => alwaysActs({ ...effectiveRulesOf(live, host, path), bypassers: [] }, path));
  });
}

/** TOML cannot add a table to `rules = [ … ]`, so `moreRules` continues that list. */
function withMoreRules(table: Table): Table {
  const { rules = [], moreRules, ...rest } = table;
  return Array.isArray(rules) && Array.isArray(moreRules)
    ? { ...rest, rules: [...rules, ...moreRules] }
    : table;
}
