import { coded, PresageError } from '../../../../protocol/core/errors.ts';
import {
  type Allowance,
  exceededBy,
  outOfScope,
} from '../../../../protocol/replication/preload/allowance.ts';
import type { NamedFile } from '../../../../protocol/replication/preload/list.ts';
import type { Preload, PreloadTerms } from '../../../../protocol/replication/preload/preload.ts';
import { hostName } from '../../../../protocol/sites/key.ts';
import type { Sites } from '../../../../protocol/sites/sites.ts';
import type { LocatedFile, PreloadDraft } from '../../../http/preload/drafts.ts';
import { indexTargetOf } from '../../../http/preload/short-names.ts';
import { bytes, span } from '../../../platform/terminal.ts';
import { siteOfHost, splitUrl } from './names.ts';

type Locate = (url: string) => LocatedFile;

/** Returns a function that finds the site of a URL. For a token, it throws `PRELOAD_SCOPE` unless that is its own. */
export const locator =
  ({ sites }: { readonly sites: Sites }, allowance?: Allowance): Locate =>
  (url) => {
    const { host, target } = splitUrl(url);
    if (allowance && sites.ofHost(hostName(host))?.id !== allowance.site)
      throw outOfScope(`${host} is no host of the site ${allowance.site}`);
    const scheme = /^\s*(https?):/i.exec(url)?.[1]?.toLowerCase();
    return { site: siteOfHost(sites, host), host, target, scheme };
  };

/** Expands the name of an image or a model. */
export function indexUrlOf(given: string, locate: Locate): string {
  const { site, host, target, scheme } = locate(given);
  const expanded = indexTargetOf(site, host, target);
  return expanded === target ? given : `${scheme ? `${scheme}://` : ''}${host}${expanded}`;
}

export function addFiles(drafted: PreloadDraft, named: readonly NamedFile[], locate: Locate): PreloadDraft {
  for (const file of named) {
    try {
      drafted.add(drafted.describe(locate(file.url), file));
    } catch (error) {
      const { code, message, data } = coded(error);
      throw new PresageError(
        code,
        message.startsWith(file.url) ? message : `${file.url}: ${message}`,
        data,
        error,
      );
    }
  }
  return drafted;
}

/** Throws unless a token may use these parameters. */
export function refuseBeyond(
  allowance: Allowance,
  params: {
    readonly force: boolean;
    readonly draft?: string | undefined;
    readonly at?: number | undefined;
    readonly keepMs: number;
  },
  now: number,
): void {
  if (params.force || params.draft !== undefined)
    throw outOfScope(`a token cannot use ${params.force ? '--force' : 'a draft'}`);
  const ms = Math.max(0, (params.at ?? now) - now) + params.keepMs;
  if (ms > allowance.keepMs)
    throw new PresageError(
      'PRELOAD_LIMIT',
      `the preload would end in ${span(ms)}, and this token allows ${span(allowance.keepMs)}`,
      {
        remedy: 'Choose a shorter --keep, or an earlier --at.',
      },
    );
}

/** Throws `PRELOAD_LIMIT` if a token would have too many preloads, or too many bytes in them. */
export function refuseAbove(
  allowance: Allowance,
  terms: PreloadTerms,
  known: readonly Preload[],
  now: number,
): void {
  const { limit, amount = 0 } = exceededBy(allowance, terms, known, now) ?? {};
  if (limit === 'bytes')
    throw new PresageError(
      'PRELOAD_LIMIT',
      `the preloads of this token would have ${bytes(amount)}, and it allows ${bytes(allowance.bytes)}`,
    );
  if (limit === 'preloads')
    throw new PresageError(
      'PRELOAD_LIMIT',
      `this token allows ${allowance.preloads} preloads, including those that have ended within a day`,
    );
}
