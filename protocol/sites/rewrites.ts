import type { Settings } from '../cluster/charter/rule-settings.ts';
import { effectiveRulesOf, type RuledSite, rulesOf } from './effective-rules.ts';
import { folderAt, withFolder, withoutFolder } from './folders.ts';
import { escapeText } from './key.ts';
import { capturesOf, comparablePath, matches, type Pattern, urlPatternOf } from './patterns.ts';

const CAPTURE = /\$[1-9]/g;

/**
 * Undoes `rewrite`: returns the path for which a rule with the `rewrite` of these settings sends `path` to the origin. Returns `undefined`
 * if there is none, or if `path` looks more like one that clients request, because an origin may know its public URLs.
 */
export function pathBeforeRewrite(
  site: RuledSite,
  host: string,
  { rewrite: template, folder }: Settings,
  path: string,
): string | undefined {
  if (!template) return undefined;
  const comparable = comparablePath(path);
  const produced = urlPatternOf(template.replaceAll('*', '%2A').replace(CAPTURE, '*'));
  if (!matches(produced, comparable)) return undefined;
  const patterns = rulesOf(site)
    .flatMap((rule) => (rule.rewrite === template ? (rule.path ?? []) : []))
    .filter((pattern) => pattern[0] !== '!' && folderAt(site, pattern)?.path === folder?.path);
  const isCloser = (pattern: Pattern) =>
    matches(pattern, comparable) && fixedLength(pattern) > fixedLength(produced);
  if (patterns.map(urlPatternOf).some(isCloser)) return undefined;
  const names: readonly string[] = template.match(CAPTURE) ?? [];
  const texts = capturesOf([produced], path);
  for (const pattern of patterns) {
    const parts = escapeText(pattern).split('*');
    const stars = parts.map((_, star) => (star === 0 ? '' : texts[names.indexOf(`$${star}`)]));
    if (stars.includes(undefined)) continue;
    // A client would read a second slash or a backslash as the start of a host.
    const filled = parts.map((part, at) => stars[at] + part).join('');
    const candidate = withFolder(folder, withoutFolder(folder, filled).replace(/^[/\\]*/, '/'));
    const { rewritten } = effectiveRulesOf(site, host, candidate);
    if (rewritten !== undefined && comparablePath(rewritten) === comparable) return candidate;
  }
  return undefined;
}

const fixedLength = (pattern: Pattern): number => pattern.join('').length;
