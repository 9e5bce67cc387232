import * as v from 'valibot';
import type { PopId, SiteId } from '../../core/ids.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { within } from '../../core/wire/limits.ts';
import { popId, rows, siteId, text, uint } from '../../core/wire/schemas.ts';

export const LOGGED_KINDS = ['url', 'tag', 'prefix', 'site'] as const;
/** Maximum length of a logged target, characters. Longer ones are shortened. */
export const MAX_TARGET_LENGTH = 1_024;
/** Maximum number of purges in a reply, and their total size in bytes. */
export const MAX_LISTED = 1_000;
export const MAX_LISTED_BYTES = 1 << 20;
const MAX_POPS = 4_096;

/** The state of a purge at one PoP. */
export interface Receipt {
  readonly pop: PopId;
  readonly acknowledged: boolean;
  /** Time from the purge to the acknowledgment, real ms. Null if the PoP caught up later. */
  readonly afterMs: number | null;
}

/** A purge as the operator gave it. Only its issuer knows this, because notices contain hashes. */
export interface LoggedPurge {
  /** Unix ms. */
  readonly at: number;
  /** Number of its last notice. */
  readonly seq: number;
  readonly kind: (typeof LOGGED_KINDS)[number];
  readonly target: string;
  /** Null for a surrogate key of several sites. */
  readonly site: SiteId | null;
  readonly soft: boolean;
  /** `operator`, or `token` and the name of a token. */
  readonly by: string;
  /** One for each other PoP of the cluster at that time. */
  readonly receipts: readonly Receipt[];
}

export interface PurgeQuery {
  readonly limit: number;
  readonly site: SiteId | null;
  /** Selects purges before this time, Unix ms. */
  readonly before: number | null;
}

const row = v.strictTuple([
  uint(),
  uint(),
  uint(LOGGED_KINDS.length - 1),
  text(MAX_TARGET_LENGTH),
  v.nullable(siteId),
  v.boolean(),
  text(80),
  rows(v.strictTuple([popId, v.boolean(), v.nullable(uint())]), MAX_POPS),
]);

const pack = ({ at, seq, kind, target, site, soft, by, receipts }: LoggedPurge) => [
  at,
  seq,
  LOGGED_KINDS.indexOf(kind),
  target,
  site,
  soft,
  by,
  receipts.map(({ pop, acknowledged, afterMs }) => [pop, acknowledged, afterMs]),
];

const unpack = ([at, seq, kind, target, site, soft, by, receipts]: v.InferOutput<
  typeof row
>): LoggedPurge => ({
  at,
  seq,
  kind: LOGGED_KINDS[kind] ?? 'url',
  target,
  site,
  soft,
  by,
  receipts: receipts.map(([pop, acknowledged, afterMs]) => ({ pop, acknowledged, afterMs })),
});

export const LOGGED_PURGE = messageCodec('logged purge', row, pack, unpack);

/** Requests the purges that a PoP has issued, newest first. */
export const PURGE_LOG_PROTOCOL = streamProtocol({
  name: 'purge-log',
  id: '/presage/purge-log/1',
  concurrency: 2,
  request: messageCodec(
    'purge query',
    v.strictTuple([uint(MAX_LISTED), v.nullable(siteId), v.nullable(uint())]),
    ({ limit, site, before }: PurgeQuery) => [limit, site, before],
    ([limit, site, before]): PurgeQuery => ({ limit, site, before }),
  ),
  reply: messageCodec(
    'logged purges',
    // The head of the array takes three bytes.
    within(MAX_LISTED_BYTES + 3, rows(row, MAX_LISTED)),
    (purges: readonly LoggedPurge[]) => purges.map(pack),
    (purges): readonly LoggedPurge[] => purges.map(unpack),
  ),
});
