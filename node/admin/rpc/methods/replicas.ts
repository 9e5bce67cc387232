import * as v from 'valibot';
import { PresageError } from '../../../../protocol/core/errors.ts';
import { fetchersOf, standingOf } from '../../../../protocol/core/replica.ts';
import { shortKey, sliceOf } from '../../../../protocol/core/slices.ts';
import type { HeldReplica } from '../../../../protocol/replication/catalogue/held-replica.ts';
import type { StoredResponse } from '../../../http/cache/stored-response.ts';
import type { Edge } from '../../../http/edge.ts';
import { bytes, instant as formatInstant, printable, table } from '../../../platform/terminal.ts';
import type { Store } from '../../../storage/storage.ts';
import { type FetchedByNeeds, popsCalled } from '../results/fetched-by.ts';
import { boolean, choice, count, instant, limit, list, named, nullable, text } from '../results/fields.ts';
import { stampText } from '../results/names.ts';
import { method } from './method.ts';

const source = choice(
  ['client', 'plan', 'speculative'],
  'client: a client requested it; plan: replicated before the first request; speculative: replicated after another PoP reported a burst',
);

const replica = v.object({
  ...named,
  variant: text('Values of the request headers that `Vary` names'),
  status: count('Status code; 206 for the head of a sliced file'),
  content: text('SHA-256 of the body'),
  size: count('Size of the body, bytes'),
  file: v.optional(
    v.pipe(
      v.object({ size: count('Size, bytes'), storedBytes: count('The part that is stored') }),
      v.description('The whole file, for the head of a sliced one'),
    ),
  ),
  tier: choice(['memory', 'disk'], 'Where the body is stored'),
  source,
  standing: choice(
    ['valid', 'stale', 'gone'],
    'valid: served while fresh; stale: served after revalidation only; gone: purged',
  ),
  version: text('Version, as time.counter@PoP'),
  fetchedBy: list(
    v.string(),
    'Names of the PoP that fetched the body from the origin, and of those that revalidated it',
  ),
  receivedAt: instant('When the origin sent it, demand time'),
  freshUntil: nullable(instant('When it becomes stale, demand time')),
  tags: list(v.string(), 'Surrogate keys'),
  hits: count('Client requests served from it'),
});

type Replica = v.InferOutput<typeof replica>;

interface Needs extends FetchedByNeeds {
  readonly edge: Pick<Edge, 'parse'>;
  readonly store: Pick<Store, 'replicas' | 'blobs'>;
}

export const replicas = method({
  summary: 'List the responses stored on this PoP',
  rights: 'operator',
  params: v.strictObject({
    limit: limit(50),
    after: v.optional(text('Value of `next` in the previous page')),
    prefix: v.optional(text('Only canonical keys that start with this text')),
    source: v.optional(source),
    fetchedBy: v.optional(text('Only responses that this PoP fetched or revalidated: a name or peer id')),
    slices: v.optional(boolean('Whether each slice of a large file has a row of its own')),
  }),
  result: v.object({
    replicas: list(replica, 'Stored responses, oldest first'),
    next: nullable(text('Value of `after` for the next page; null on the last page')),
    total: count('Stored responses, of which each slice is one'),
  }),
  command: {
    section: 'content',
    options: {
      limit: '--limit <N>',
      after: '--after <CURSOR>',
      prefix: '--prefix <PREFIX>',
      source: '--source <SOURCE>',
      fetchedBy: '--fetched-by <POP>',
      slices: '--slices',
    },
  },

  async run({ limit: rows, after, prefix = '', source: wanted, fetchedBy, slices }, daemon: Needs) {
    const { store, identity } = daemon;
    const pops = fetchedBy === undefined ? undefined : await popsCalled(daemon, fetchedBy);
    const place = after === undefined ? undefined : Number(after);
    if (Number.isNaN(place))
      throw new PresageError('RPC_PARAMS', `after: ${after} is not a value of \`next\``);
    const page: Replica[] = [];
    let next: number | null = null;
    for await (const found of store.replicas.scan(place)) {
      const { replica: each } = found;
      if ((wanted !== undefined && each.source !== wanted) || !each.key.startsWith(prefix)) continue;
      // Another PoP may have fetched a slice than its head.
      if (!slices && !pops && sliceOf(each.key)) continue;
      if (pops && !fetchersOf(each, identity.self).some((pop) => pops.includes(pop))) continue;
      page.push(rowOf(daemon, each, daemon.edge.parse(each)));
      next = found.place;
      if (page.length === rows) break;
    }
    return {
      replicas: page,
      next: page.length === rows && next !== null ? String(next) : null,
      total: store.replicas.usage().replicas,
    };
  },

  print({ replicas: rows, next, total }) {
    const titles = [
      'key',
      '>status',
      '>size',
      'tier',
      'source',
      'standing',
      'fresh until',
      '>hits',
      'content',
      'fetched by',
    ];
    const lines = rows.map((each) => [
      each.variant === '' ? each.key : `${each.key} [${variantText(each.variant)}]`,
      each.status,
      each.file ? `${bytes(each.file.storedBytes)} of ${bytes(each.file.size)}` : bytes(each.size),
      each.tier,
      each.source,
      each.standing,
      formatInstant(each.freshUntil),
      each.hits,
      each.content.slice(0, 12),
      each.fetchedBy.join(', '),
    ]);
    const more = next === null ? '' : `; more with --after ${printable(next)}`;
    return `${table(titles, lines)}\n${rows.length} of ${total}${more}`;
  },
});

/** Turns the lines of a variant, a name and then `=value` or `-`, into `accept: text/html; no cookie`. */
const variantText = (variant: string): string =>
  variant
    .replace(/([^\n]*)\n(?:=([^\n]*)|-)\n/g, (_, name: string, value?: string) =>
      value ? `${name}: ${value}; ` : `no ${name}; `,
    )
    .replace(/; $/, '');

function rowOf(
  { store: { replicas: index, blobs }, identity }: Needs,
  held: HeldReplica,
  { bornAt, lifetimeMs }: Pick<StoredResponse, 'bornAt' | 'lifetimeMs'>,
): Replica {
  const { key, key16, variant, status, content, size, version, receivedAt, tags, uses } = held;
  const file = index.catalogue.storedPartOf(held);
  return {
    key: shortKey(key),
    key16,
    variant,
    status,
    content,
    size,
    ...(file && { file }),
    source: held.source,
    tier: (held.body ? index.get(key16).includes(held) : blobs.peek(content)) ? 'memory' : 'disk',
    standing: standingOf(index.validity(held)),
    version: stampText(version),
    fetchedBy: fetchersOf(held, identity.self).map(
      (id) => held.provenance?.sources.find(({ pop }) => pop === id)?.name ?? identity.name,
    ),
    receivedAt: Math.floor(receivedAt),
    freshUntil: lifetimeMs > 0 && !sliceOf(key) ? Math.floor(bornAt + lifetimeMs) : null,
    tags: [...tags],
    hits: uses,
  };
}
