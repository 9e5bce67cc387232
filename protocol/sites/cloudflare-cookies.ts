import type { Site } from '../cluster/charter/charter.ts';
import type { Settings } from '../cluster/charter/rule-settings.ts';
import { presetOf } from './folders.ts';

// Many public repositories are behind Cloudflare, which gives each client cookies of its own. They say nothing about a package.
// This is no setting of the presets, because that would change the config hash of all that they have stored.

/** The cookies that recognize bots, count for rate limits, and choose a server. `CF_Authorization` is a login, and stays. */
const OF_CLOUDFLARE = /^\s*(?:__cf_bm|_cfuvid|__cfruid|__cfseq|__cflb)=/;
const FOR_PACKAGES = new Set([
  'apt',
  'cargo',
  'conda',
  'go',
  'huggingface',
  'maven',
  'npm',
  'oci',
  'pypi',
  'rpm',
]);

export const isCloudflareCookie = (cookie: string): boolean => OF_CLOUDFLARE.test(cookie);

export const disregardsCloudflare = (site: Pick<Site, 'preset'>, settings: Settings): boolean =>
  FOR_PACKAGES.has(presetOf(site, settings) ?? '');
