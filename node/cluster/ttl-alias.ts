import * as v from 'valibot';
import { SETTING_ENTRIES } from '../../protocol/cluster/charter/rule-settings.ts';
import { readTable } from './toml-issues.ts';

type Table = Readonly<Record<string, unknown>>;

const isTable = (raw: unknown): raw is Table => typeof raw === 'object' && raw !== null;
const withTtl = v.pipe(
  v.looseObject({ ttl: SETTING_ENTRIES.lifetime }),
  v.check((table) => !('lifetime' in table), '`ttl` is another name for `lifetime`; set only one of them'),
);
const settings = v.lazy((raw) => (isTable(raw) && 'ttl' in raw ? withTtl : v.unknown()));
const ruleList = v.object({ rules: v.array(settings) });

/**
 * Renames `ttl` to `lifetime` in a site and its rules. The alias never reaches a charter, so older PoPs can read that.
 * Values are checked first, so that `CHARTER_INVALID` names the key as the operator wrote it.
 */
export function resolveTtl(site: Table, where: string): Table {
  readTable(settings, site, where);
  if (!Array.isArray(site.rules)) return renamed(site);
  readTable(ruleList, site, where);
  return { ...renamed(site), rules: site.rules.map((rule) => (isTable(rule) ? renamed(rule) : rule)) };
}

function renamed(table: Table): Table {
  if (!('ttl' in table || 'ignore' in table)) return table;
  const canonical = (name: unknown) => (name === 'ttl' ? 'lifetime' : name);
  return Object.fromEntries(
    Object.entries(table).map(([key, value]) => [
      canonical(key),
      key === 'ignore' && Array.isArray(value) ? value.map(canonical) : value,
    ]),
  );
}
