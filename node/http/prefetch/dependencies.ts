import { prefetchesFromOrigin, type Site } from '../../../protocol/cluster/charter/charter.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { type Key16, key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { PartBudgets } from '../../../protocol/replication/part-budgets.ts';
import { isNeverCached } from '../../../protocol/sites/actions.ts';
import type { CountedRequest, Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { Lookup } from '../cache/lookup.ts';
import type { Content } from '../cache/reply.ts';
import { fillFor } from '../fills/fill-request.ts';
import type { Fills } from '../fills/fills.ts';
import { backgroundRequest } from '../fills/requests.ts';
import { headerOf } from '../messages/messages.ts';
import { type Fields, firstOf, withoutFields } from '../semantics/fields.ts';
import type { Reader } from './reader.ts';
import { wholeBody } from './whole-body.ts';

/** Time for which a package counts as wanted by one installation, real ms. */
const WANTED_MS = 120_000;
/** Time before another installation walks the same package again, real ms. It may have expired meanwhile. */
const REPEAT_MS = 30_000;
const WANTED_MAX = 8_192;
/** Maximum number of ranges of one package that are followed. */
const RANGES_MAX = 4;
/** Maximum number of packages that are being read, and that wait for it. A level of a tree arrives all at once. */
const ACTIVE_MAX = 8;
const WAITING_MAX = 2_048;

const INSTALLER = /^(?:npm|pnpm|yarn|bun)\//i;
/** Values of `npm-command` that install. Others, such as `view` and `outdated`, only read. */
const INSTALLING = /^(?:install|ci|update|exec|init|dedupe|link|add)\b/;

/** Whether a response is the document of a package, for a client that will install it. */
export function isForInstaller({ request: { head }, resolved }: CountedRequest, headers: Fields): boolean {
  if (!/[/+]json\b/.test(firstOf(headers, 'content-type') ?? '') || /\/-\/|\?/.test(resolved.path))
    return false;
  const isInstaller =
    INSTALLER.test(headerOf(head, 'user-agent') ?? '') ||
    headerOf(head, 'accept')?.includes('vnd.npm.install');
  return !!isInstaller && INSTALLING.test(headerOf(head, 'npm-command') ?? 'install');
}

/** Passes resources to the replicator. */
type Order = (from: Resolved, keys: readonly ResourceKey[], fields: Fields) => void;

interface Wanted {
  /** When each range is followed again. All times are monotonic ms. */
  readonly ranges: Map<string, number>;
  /** The fields with which the client requests tarballs, and the Accept that it adds for packages. */
  readonly fields: Fields;
  readonly accept: Fields;
  readonly until: number;
  /** When the package is read again, unless a range is added. */
  readAt: number;
}

/**
 * Walks the tree of an npm package ahead of its client. npm requests one package after the other, so the tree costs it
 * a round trip for each package, and this walk one for each level.
 */
export class Dependencies {
  readonly #context: EdgeContext;
  readonly #fills: Fills;
  readonly #lookup: Lookup;
  readonly #reader: Reader;
  readonly #order: Order;
  readonly #wanted = new BoundedMap<Key16, Wanted>(WANTED_MAX);
  readonly #waiting = new BoundedMap<Key16, () => Promise<void>>(WAITING_MAX);
  /** Limits revalidations, which are outside the budget of the replicator. */
  readonly #budgets = new PartBudgets();
  #active = 0;

  constructor(context: EdgeContext, fills: Fills, reader: Reader, order: Order) {
    this.#context = context;
    this.#fills = fills;
    this.#lookup = new Lookup(context);
    this.#reader = reader;
    this.#order = order;
  }

  /** Handles a package that an installer received. */
  served({ request, resolved }: CountedRequest, content: Content): void {
    const accept = headerOf(request.head, 'accept');
    const repeated = this.#context.repeated.fieldsFor(resolved.site, resolved.key, request.clientHeaders);
    const fields = [...withoutFields(repeated, 'accept'), ...request.negotiation];
    const wanted =
      this.#current(resolved.key16) ??
      this.#begin(resolved.key16, fields, accept === undefined ? [] : [['accept', accept]]);
    this.#read(resolved, content, wanted);
  }

  /** Handles a response that was stored without a client's request. */
  fetched(resolved: Resolved, replica: Replica): void {
    const wanted = this.#current(resolved.key16);
    if (wanted && this.#context.stored(replica).status === 200)
      this.#read(resolved, this.#context.contentOf(replica), wanted);
  }

  #current(key16: Key16): Wanted | undefined {
    const wanted = this.#wanted.get(key16);
    return wanted && this.#context.deps.clock.monotonic() < wanted.until ? wanted : undefined;
  }

  #begin(key16: Key16, fields: Fields, accept: Fields): Wanted {
    const until = this.#context.deps.clock.monotonic() + WANTED_MS;
    const wanted = { ranges: new Map(), fields, accept, until, readAt: 0 };
    this.#wanted.set(key16, wanted);
    return wanted;
  }

  #read(resolved: Resolved, content: Content, wanted: Wanted): void {
    const now = this.#context.deps.clock.monotonic();
    if (now < wanted.readAt) return;
    wanted.readAt = now + REPEAT_MS;
    this.#waiting.set(resolved.key16, async () => {
      const whole = await this.#withSlices(resolved, content, wanted);
      const references = await this.#reader.read(resolved, whole, {
        format: 'npm',
        wanted: [...wanted.ranges.keys()],
      });
      // After a failed scan, let the client's own request start another at once.
      if (!references) wanted.readAt = 0;
      for (const { key, range } of references?.dependencies ?? [])
        this.#want(resolved.site, key, range, wanted).catch(this.#context.failed);
      this.#order(resolved, references?.parts ?? [], wanted.fields);
    });
    if (this.#active < ACTIVE_MAX) void this.#work();
  }

  /** The content of a sliced response is only its head. */
  async #withSlices(resolved: Resolved, content: Content, { fields, accept }: Wanted): Promise<Content> {
    if (firstOf(content.headers, 'content-range') === undefined) return content;
    const context = this.#context;
    const outgoing = backgroundRequest(context.options, resolved.site, resolved, [...fields, ...accept]);
    const stored = this.#lookup.select(
      resolved,
      outgoing.lines,
      await context.deps.index.load(resolved.key16),
    )?.stored;
    if (!stored) return content;
    return {
      ...context.contentOf(stored.replica),
      read: () => wholeBody(context, this.#fills, fillFor('part', outgoing), stored),
    };
  }

  async #work(): Promise<void> {
    this.#active += 1;
    for (const [key16, read] of this.#waiting) {
      this.#waiting.delete(key16);
      await read().catch(this.#context.failed);
    }
    this.#active -= 1;
  }

  /** Reads a dependency if it is stored, and otherwise has it fetched first. */
  async #want(site: Site, key: ResourceKey, range: string, { fields, accept }: Wanted): Promise<void> {
    const { deps, options, audience } = this.#context;
    if (!audience.allowsSelf(site) || isNeverCached(site, key)) return;
    const key16 = key16Of(key, site.secret);
    const wanted = this.#current(key16) ?? this.#begin(key16, fields, accept);
    const { ranges } = wanted;
    const now = deps.clock.monotonic();
    if (ranges.has(range) ? now < (ranges.get(range) ?? 0) : ranges.size >= RANGES_MAX) return;
    ranges.set(range, now + REPEAT_MS);
    wanted.readAt = 0;
    const outgoing = backgroundRequest(options, site, { key, key16 }, [...fields, ...accept]);
    const { resolved } = outgoing;
    const replicas = await deps.index.load(key16);
    if (replicas.length === 0) return this.#order(resolved, [key], [...fields, ...accept]);
    const held = this.#lookup.select(resolved, outgoing.lines, replicas);
    if (held && deps.index.validity(held.stored.replica) === 'valid' && held.stored.fresh(deps.demand.now()))
      return this.fetched(resolved, held.stored.replica);
    // Renew it here, because the replicator skips a stored resource even if it has expired or is in the other format.
    if (
      !prefetchesFromOrigin(site, resolved.effectiveRules.settings.folder) ||
      this.#fills.cacheability.isFutile(resolved)
    )
      return;
    if (!this.#budgets.take({ site: site.id, kind: 'dependencies' }, deps.clock.monotonic())) return;
    const renewed = await this.#fills.complete(fillFor('renewal', outgoing, { stored: held?.stored }));
    if (renewed) this.fetched(resolved, renewed);
  }
}
