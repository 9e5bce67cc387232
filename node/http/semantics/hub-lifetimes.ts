import type { Settings } from '../../../protocol/cluster/charter/rule-settings.ts';
import { withoutFolder } from '../../../protocol/sites/folders.ts';
import { hubFileAt, hubListingAt, isCommit } from './hub-paths.ts';
import type { ResponseHead } from './variants.ts';

// The lifetimes of the preset for model hubs. No pattern of a rule can tell a commit from a branch.

const DAY_MS = 86_400_000;

/** The header that Presage itself has written into the responses that 0.9.0 stored. */
const WRITTEN = /^public, max-age=(?:0|2592000, immutable), stale-if-error=86400$/;

/** Returns the preset's settings for a key, if `origins/hub.ts` requests it without a token. */
export function hubLifetimesOf(
  key: string,
  { folder }: Settings,
): Pick<Settings, 'lifetime' | 'staleIfError'> | undefined {
  const target = withoutFolder(folder, key.slice(key.indexOf('/')));
  const revision = (hubFileAt(target) ?? hubListingAt(target))?.revision;
  if (revision === undefined) return undefined;
  return { lifetime: { 200: isCommit(revision) ? 30 * DAY_MS : 0 }, staleIfError: DAY_MS };
}

/** Returns a stored response with no other lifetime than the hub has stated. */
export const asFromHub = ({ status, headers }: ResponseHead): ResponseHead => ({
  status,
  headers: headers.filter(([name, value]) => name !== 'cache-control' || !WRITTEN.test(value)),
});
