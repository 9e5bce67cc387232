import * as v from 'valibot';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { Key16, SiteId } from '../../../../protocol/core/ids.ts';
import type { Replica } from '../../../../protocol/core/replica.ts';
import { fetcherTag, type PurgeScope } from '../../../../protocol/purge/invalidation/scopes.ts';
import { canonicalPrefix } from '../../../../protocol/sites/key.ts';
import { keyingOf } from '../../../../protocol/sites/keying.ts';
import type { ClusterDocuments } from '../../../cluster/documents.ts';
import { surrogateKeysIn } from '../../../http/semantics/surrogate-keys.ts';
import { printable } from '../../../platform/terminal.ts';
import type { Store } from '../../../storage/storage.ts';
import { delivery, deliveryTable, exitCode, WAITING_OPTIONS, waiting } from '../results/delivery.ts';
import { type FetchedByNeeds, popsCalled } from '../results/fetched-by.ts';
import { boolean, choice, count, text } from '../results/fields.ts';
import { fronts, frontTable } from '../results/front-delivery.ts';
import { type Naming, namedResource, siteOf, siteOfHost, splitUrl } from '../results/names.ts';
import { type PurgeOrder, type PurgeOrderNeeds, purgeTogether } from '../results/purge-orders.ts';
import { method } from './method.ts';

const target = {
  url: v.optional(text('URL or canonical key to purge')),
  tag: v.optional(text('Purge everything with this surrogate key, or with any in a list')),
  prefix: v.optional(
    text('Purge everything whose URL starts with this text. A star at its end changes nothing.'),
  ),
  fetchedBy: v.optional(text('Purge everything that this PoP fetched or revalidated: a name or peer id')),
};
const targetObject = v.object(target);

export interface PurgeNeeds extends Naming, PurgeOrderNeeds, FetchedByNeeds {
  readonly operator: Pick<ClusterDocuments, 'charters'>;
  readonly store: Pick<Store, 'replicas' | 'purges'>;
}

export const purge = method({
  summary: 'Purge content by URL, surrogate key or prefix',
  rights: 'operator',
  params: v.pipe(
    v.strictObject({
      ...target,
      soft: v.optional(boolean('Mark content as stale instead of deleting it'), false),
      ...waiting,
      wait: v.optional(
        boolean(
          'Wait for all reachable PoPs; the command exits with 1 while a PoP is missing, unless it is drained',
        ),
        false,
      ),
      site: v.optional(text('Purge only in this site')),
      all: v.optional(boolean('Purge all content of the site')),
      dryRun: v.optional(boolean('Only check the target, and purge nothing')),
    }),
    v.check(
      ({ url, tag, prefix, fetchedBy, all }) =>
        [url, tag, prefix, fetchedBy, all || undefined].filter((each) => each !== undefined).length === 1,
      'expected exactly one of url, tag, prefix, fetchedBy and all',
    ),
    v.check(({ all, site }) => !all || site !== undefined, 'all needs a site'),
    v.check(
      ({ soft, fetchedBy }) => !soft || fetchedBy === undefined,
      'fetchedBy cannot be soft, because a 304 would confirm a forged body',
    ),
  ),
  result: v.object({
    issuer: text('Peer id of this PoP'),
    seq: count('Number of the purge; 0 while it waits for the purge budget'),
    target: text('Canonical key, surrogate key or prefix that was purged'),
    soft: boolean('Whether content became stale instead of being deleted'),
    kind: choice(['url', 'tag', 'prefix', 'site'], 'Kind of the target'),
    removed: count(
      'Responses that the call deleted on this PoP; 0 unless `kind` is url, because other purges need no search',
    ),
    markedStale: count('Responses that a soft purge marked as stale on this PoP; 0 unless `kind` is url'),
    warning: v.optional(text('Why the purge may not do what is meant')),
    dryRun: v.optional(boolean('Set if nothing was purged')),
    ...delivery,
    fronts,
    complete: boolean('Whether the call waited and no PoP is missing'),
  }),
  command: {
    section: 'content',
    usage: '[URL]',
    options: {
      tag: '--tag <TAG>',
      prefix: '--prefix <PREFIX>',
      all: '--all',
      site: '--site <ID>',
      fetchedBy: '--fetched-by <POP>',
      soft: '--soft',
      dryRun: '--dry-run',
      ...WAITING_OPTIONS,
    },
    exit: (result, params) => (result.dryRun ? 0 : exitCode(result, params)),
  },

  async run(params, daemon: PurgeNeeds, { caller = 'operator' }) {
    const { identity, store } = daemon;
    const { key16, ...order } = await purgeOrderOf(params, daemon);
    const { soft, kind, target: name } = order;
    const described = { issuer: identity.self, target: name, soft, kind, warning: patternWarning(order) };
    if (params.dryRun) return { ...described, ...nothingPurged(), dryRun: true };
    const met = key16 === undefined ? [] : [...(await store.replicas.load(key16))];
    const options = { ...params, by: caller, waitsForBudget: params.wait };
    const { seqs, ...delivered } = await purgeTogether(daemon, [order], options);
    const removed = soft ? 0 : countRemoved(met);
    // A PoP that is unreachable from here may still serve the old content to its clients.
    const complete = params.wait && delivered.missing.length === 0;
    return {
      ...described,
      seq: Math.max(...seqs),
      removed,
      markedStale: soft ? met.length : 0,
      ...delivered,
      complete,
    };
  },

  print(result) {
    const kind = result.soft ? ' (soft)' : '';
    const warning = result.warning ? `warning: ${printable(result.warning)}\n` : '';
    if (result.dryRun)
      return `${warning}nothing was purged; the target would be ${printable(result.target)}${kind}`;
    const effect = result.soft
      ? `marked as stale on this PoP: ${result.markedStale}`
      : `deleted on this PoP: ${result.removed}`;
    const met = result.kind !== 'url' ? '' : `; responses ${effect}`;
    const cleared = result.fronts.length > 0 ? `${frontTable(result.fronts)}\n\n` : '';
    return `${result.seq > 0 ? `purge ${result.seq}` : 'queued purge'} of ${printable(result.target)}${kind}${met}\n${warning}${cleared}${deliveryTable(result)}`;
  },
});

/** A URL may contain a star, so a purge that looks like a pattern is no error. */
export function patternWarning({
  kind,
  target,
}: {
  readonly kind: string;
  readonly target: string;
}): string | undefined {
  const start = target.replace(kind === 'prefix' ? /\.?\*.*|(?<=\/)\.$|%$/ : /\.?\*.*/, '');
  if (start === target) return undefined;
  const meant = kind === 'tag' ? 'Name each key.' : `Did you mean --prefix ${start}?`;
  return `a purge has no patterns, so it matches only this very text. ${meant}`;
}

const nothingPurged = () => ({
  seq: 0,
  removed: 0,
  markedStale: 0,
  tookMs: 0,
  complete: false,
  acknowledged: [],
  missing: [],
  drained: [],
  fronts: [],
});

/** What a caller wants to purge. */
export type PurgeWish = v.InferOutput<typeof targetObject> & {
  readonly soft: boolean;
  readonly site?: string | undefined;
  readonly all?: boolean | undefined;
};

/** Finds the sites and scopes of a wish. Throws `RPC_PARAMS`, `PURGE_SCOPE` or the error of an unknown URL. */
export async function purgeOrderOf(
  wish: PurgeWish,
  daemon: PurgeNeeds,
): Promise<PurgeOrder & Pick<Scope, 'key16'>> {
  const { name, ...found } =
    wish.site === undefined
      ? await scopeOf(wish, daemon)
      : await scopeIn(siteOf(daemon, wish.site), wish, daemon);
  if (found.sites.length === 0) throw new PresageError('RPC_PARAMS', 'the charter has no sites');
  return {
    ...found,
    target: name,
    soft: wish.soft,
    kind: wish.all ? 'site' : (found.scopes[0]?.kind ?? 'tag'),
  };
}

/** Replicas that a purge has reported as removed, so that concurrent purges do not count them again. */
const reported = new WeakSet<Replica>();

function countRemoved(met: readonly Replica[]): number {
  const removed = met.filter((replica) => !reported.has(replica));
  for (const replica of removed) reported.add(replica);
  return removed.length;
}

/** Maximum number of surrogate keys in one call. */
const TAGS_MAX = 32;

/** Throws `RPC_PARAMS` unless a response could have each key of the list. */
function tagScopes(list: string): PurgeScope[] {
  const tags = surrogateKeysIn(list);
  if (tags.length === 0 || tags.length > TAGS_MAX || tags.some((tag) => /[^\t -~\x80-\ufffc]/.test(tag)))
    throw new PresageError(
      'RPC_PARAMS',
      `tag: expected 1 to ${TAGS_MAX} surrogate keys, in UTF-8 and without control characters`,
    );
  return tags.map((tag) => ({ kind: 'tag', tag }));
}

interface Scope {
  readonly sites: readonly SiteId[];
  readonly scopes: readonly PurgeScope[];
  /** For people. */
  readonly name: string;
  /** Set if the purge is for one resource. */
  readonly key16?: Key16;
}

/** Limits a purge to one site. Throws `PURGE_SCOPE` if its URL belongs to another one. */
async function scopeIn(site: SiteId, params: PurgeWish, daemon: PurgeNeeds): Promise<Scope> {
  if (params.all) return { sites: [site], scopes: [{ kind: 'prefix', prefix: '' }], name: site };
  const found = await scopeOf(params, daemon);
  if (!found.sites.includes(site))
    throw new PresageError('PURGE_SCOPE', `the target is not in the site ${site}`);
  return { ...found, sites: [site] };
}

/** A surrogate key names no host, so its purge applies to all sites. */
async function scopeOf(
  { url, tag, prefix, fetchedBy }: v.InferOutput<typeof targetObject>,
  daemon: PurgeNeeds,
): Promise<Scope> {
  if (url !== undefined) {
    const { key16, key, site } = namedResource(daemon, url);
    return { sites: [site], scopes: [{ kind: 'url', key }], name: key, key16 };
  }
  const sites = daemon.operator.charters.current().sites.map(({ id }) => id);
  if (tag !== undefined) return { sites, scopes: tagScopes(tag), name: tag };
  if (fetchedBy !== undefined) {
    const scopes = (await popsCalled(daemon, fetchedBy)).map(
      (pop): PurgeScope => ({ kind: 'tag', tag: fetcherTag(pop) }),
    );
    return { sites, scopes, name: `responses fetched by ${fetchedBy}` };
  }
  const { host, target: path } = splitUrl((prefix ?? '').replace(/\*+$/, ''));
  const site = siteOfHost(daemon.sites, host);
  const name = canonicalPrefix(host, path, keyingOf(site));
  return { sites: [site.id], scopes: [{ kind: 'prefix', prefix: name }], name };
}
