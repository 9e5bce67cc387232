import * as v from 'valibot';
import type { PurgeLog } from '../../../../actors/invalidation/purge-log.ts';
import { absentFrom } from '../../../../protocol/cluster/membership/serving.ts';
import type { Key16, PopId } from '../../../../protocol/core/ids.ts';
import type { Streams } from '../../../../protocol/core/ports/streams.ts';
import type { PurgeNotice } from '../../../../protocol/purge/invalidation/purge.ts';
import {
  LOGGED_KINDS,
  type LoggedPurge,
  MAX_LISTED,
  PURGE_LOG_PROTOCOL,
  type PurgeQuery,
} from '../../../../protocol/purge/invalidation/purge-log.ts';
import { SiteScopes } from '../../../../protocol/purge/invalidation/scopes.ts';
import type { Identity } from '../../../cluster/identity.ts';
import type { Census } from '../../../p2p/network/census.ts';
import { instant as formatInstant, printable, table } from '../../../platform/terminal.ts';
import type { Store } from '../../../storage/storage.ts';
import { popFields } from '../results/delivery.ts';
import type { DrainNeeds } from '../results/drain-state.ts';
import { boolean, choice, count, instant, integer, list, nullable, number, text } from '../results/fields.ts';
import { byName, type Naming, popName, siteOf } from '../results/names.ts';
import { method } from './method.ts';

/** Longest wait for the list of a peer, real ms. */
const PEER_MS = 5_000;
/** Maximum number of names in a cell of the table. */
const NAMES_MAX = 6;

const row = v.object({
  at: instant('When it was issued'),
  issuer: text('Peer id of the PoP that issued it'),
  issuerName: text('Name of that PoP'),
  seq: count('Number of the purge'),
  kind: choice(LOGGED_KINDS, 'Kind of the target'),
  target: text(
    'Canonical key, surrogate key, prefix or site; empty if the site does not allow this PoP, or if only the issuer knows it',
  ),
  site: nullable(text('Site; null for a surrogate key of several sites')),
  soft: boolean('Whether content became stale instead of being deleted'),
  by: text(
    '`operator`, `token` and its name, or `address` and the sender in `purge.networks`; `unknown` if the issuer did not respond',
  ),
  acknowledged: list(
    v.object({
      ...popFields,
      afterMs: nullable(number('Time until it acknowledged, real ms; null if it caught up later')),
    }),
    'PoPs that have applied it, the issuer first',
  ),
  missing: list(v.object(popFields), 'PoPs that have not acknowledged and are not drained'),
  drained: list(v.object(popFields), 'Drained PoPs that have not acknowledged'),
});

export interface PurgesNeeds extends DrainNeeds, Pick<Naming, 'sites' | 'names'> {
  readonly store: Pick<Store, 'notices'>;
  readonly identity: Identity;
  readonly census: Pick<Census, 'others' | 'clones'>;
  readonly purgeLog: PurgeLog;
  readonly streams: Streams;
}

export const purges = method({
  summary: 'List the purges of the last seven days',
  rights: 'read',
  params: v.strictObject({
    limit: v.optional(integer(1, MAX_LISTED, 'Maximum number of rows'), 20),
    site: v.optional(text('Only purges of this site')),
    before: v.optional(
      v.pipe(instant('Time'), v.minValue(0), v.description('Only purges before this time, Unix ms')),
    ),
  }),
  result: v.object({
    purges: list(row, 'Purges of all PoPs, newest first'),
    unreachable: list(
      v.string(),
      'Names of the PoPs that did not respond. Their purges are listed as far as this PoP has them, without other acknowledgments',
    ),
  }),
  command: {
    section: 'content',
    options: { limit: '--limit <N>', site: '--site <ID>', before: '--before <TIME>' },
  },

  async run({ limit, site, before }, daemon: PurgesNeeds) {
    const { identity, census, purgeLog, streams } = daemon;
    const query = { limit, site: site === undefined ? null : siteOf(daemon, site), before: before ?? null };
    const unreachable: string[] = [];
    let newest: { issuer: PopId; purge: LoggedPurge }[] = [];
    const merge = (issuer: PopId, logged: readonly LoggedPurge[]) => {
      newest = [...newest, ...logged.map((purge) => ({ issuer, purge }))]
        .sort((a, b) => b.purge.at - a.purge.at)
        .slice(0, limit);
    };
    const request = (peer: PopId) =>
      streams.call(peer, PURGE_LOG_PROTOCOL, query, { deadlineMs: PEER_MS }).then(
        (logged) => merge(peer, logged),
        () => {
          unreachable.push(popName(daemon, peer));
          merge(peer, heardFrom(daemon, peer, query));
        },
      );
    merge(identity.self, await purgeLog.list(query));
    await Promise.all(census.others().map(request));
    const serving = new Set([identity.self, ...census.others()]);
    return {
      purges: newest.map(({ issuer, purge }) => rowOf(daemon, serving, issuer, purge)),
      unreachable: unreachable.sort(),
    };
  },

  print({ purges: rows, unreachable }) {
    const cells = rows.map((one) => [
      formatInstant(one.at),
      one.issuerName,
      one.by,
      one.soft ? `${one.kind}, soft` : one.kind,
      ...[one.acknowledged, one.missing, one.drained].map(namesOf),
      one.target || '(hidden)',
    ]);
    const titles = ['time', 'PoP', 'by', 'kind', 'acknowledged', 'missing', 'drained', 'target'];
    return [
      rows.length === 0 ? 'no purges' : table(titles, cells),
      ...unreachable.map(
        (name) =>
          `${printable(name)} did not respond, so its purges are listed only as far as this PoP knows them`,
      ),
    ].join('\n');
  },
});

/** Returns the purges of a PoP as far as its notices here show them. They have hashes in place of targets. */
function heardFrom(
  { store, sites, names, identity }: PurgesNeeds,
  issuer: PopId,
  query: PurgeQuery,
): LoggedPurge[] {
  const siteIds = new Map(sites.all.map(({ id, secret }) => [new SiteScopes(secret).site, id]));
  return (store.notices.ledger.missing(issuer, new Set()) as PurgeNotice[])
    .filter(({ kind, seq }) => kind === 'purge' && seq < (query.before ?? Number.POSITIVE_INFINITY))
    .map(
      ({ seq, body: { target, soft } }): LoggedPurge => ({
        at: seq,
        seq,
        kind: target.kind === 'prefix' && target.length === 0 ? 'site' : target.kind,
        target: (target.kind === 'url' && names.get(target.scope as Key16)?.key) || '',
        site: siteIds.get(target.site) ?? null,
        soft,
        by: 'unknown',
        receipts: [{ pop: identity.self, acknowledged: true, afterMs: null }],
      }),
    )
    .filter(({ site }) => site === (query.site ?? site));
}

function rowOf(
  daemon: PurgesNeeds,
  serving: ReadonlySet<PopId>,
  issuer: PopId,
  { receipts, ...purge }: LoggedPurge,
): v.InferOutput<typeof row> {
  const named = (pop: PopId) => ({ pop, name: popName(daemon, pop) });
  const all = [{ pop: issuer, acknowledged: true, afterMs: 0 }, ...receipts];
  const cloned = daemon.census.clones();
  const applied = all
    .filter(({ pop, acknowledged }) => acknowledged && !cloned.includes(pop))
    .map(({ pop, afterMs }) => ({ ...named(pop), afterMs }));
  const { missing, drained } = absentFrom({
    // A PoP that the operator has removed since is not missing.
    awaited: all.map(({ pop }) => pop).filter((pop) => serving.has(pop)),
    acknowledged: new Set(applied.map(({ pop }) => pop)),
    cloned,
    isDrained: (pop) => daemon.drains.of(pop) !== undefined,
  });
  return {
    ...purge,
    issuer,
    issuerName: popName(daemon, issuer),
    acknowledged: byName(applied).sort((a, b) => Number(b.pop === issuer) - Number(a.pop === issuer)),
    missing: byName(missing.map(named)),
    drained: byName(drained.map(named)),
  };
}

function namesOf(pops: readonly { readonly name: string }[]): string | null {
  if (pops.length > NAMES_MAX) return `${pops.length} PoPs`;
  return (
    pops
      .map(({ name }) => name)
      .sort()
      .join(', ') || null
  );
}
