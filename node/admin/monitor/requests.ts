import { randomUUID } from 'node:crypto';
import {
  type RequestFilter,
  SENDERS_PROTOCOL,
  type Sender,
  TAIL_PROTOCOL,
  type TailReport,
  type TailRequest,
  TOP_PROTOCOL,
  type TopReport,
  type TopRequest,
  type UrlRow,
} from '../../../protocol/admin/monitoring/request-messages.ts';
import { NO_SITE } from '../../../protocol/admin/monitoring/response-counts.ts';
import { addRow, addSums, emptySums, ranked, rowKey } from '../../../protocol/admin/monitoring/top-urls.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { TailQuery, TailResult } from '../rpc/methods/tail.ts';
import type { TopQuery, TopResult } from '../rpc/methods/top.ts';
import { askPops, type NamedPop } from './ask.ts';
import type { MonitorParts } from './parts.ts';

type Needs = Pick<MonitorParts, 'audience' | 'clock' | 'edge' | 'operator' | 'peers' | 'streams'>;
type Scope = Pick<TopQuery, 'site' | 'pop' | 'match'>;

/** Answers `top` and `tail`: for the operator from all PoPs, and for peers from this one. See `node/http/tap/tap.ts`. */
export class RequestViews {
  readonly #parts: Needs;

  constructor(parts: Needs) {
    this.#parts = parts;
    parts.streams.handle(TOP_PROTOCOL, async (from, request) => this.#ownTop(request, from));
    parts.streams.handle(SENDERS_PROTOCOL, async (from, request) => this.#ownTop(request, from));
    parts.streams.handle(TAIL_PROTOCOL, async (from, request) => this.#ownTail(request, from));
  }

  async top(all: readonly NamedPop[], { of, by, spanMs, limit, ...scope }: TopQuery): Promise<TopResult> {
    const { pops, site, match, withheld } = this.#resolve(all, scope);
    const request = { by, spanMs, site, match };
    const { replies, unreachable } = await (of === 'urls'
      ? askPops(this.#parts, pops, TOP_PROTOCOL, request, this.#ownTop)
      : askPops(this.#parts, pops, SENDERS_PROTOCOL, { ...request, of }, this.#ownTop));
    const merged = new Map<string, UrlRow>();
    for (const { reply } of replies) for (const row of reply.rows) addRow(merged, row);
    const places = Map.groupBy(
      replies.flatMap(({ pop, reply }) => reply.rows.map((row) => ({ pop, key: rowKey(row) }))),
      ({ key }) => key,
    );
    const rows = ranked(merged.values(), by)
      .slice(0, limit)
      .map((row) => ({ ...row, pops: places.get(rowKey(row))?.map(({ pop }) => pop) ?? [] }));
    const totals = replies.reduce((sums, { reply }) => addSums(sums, reply.totals), emptySums());
    const senders = of === 'urls' ? [] : rows.map(({ url: name, ...row }) => ({ name, ...row }));
    return { of, by, spanMs, urls: of === 'urls' ? rows : [], senders, totals, unreachable, withheld };
  }

  async tail(all: readonly NamedPop[], query: TailQuery): Promise<TailResult> {
    const { id = randomUUID(), method, cache = null, status = 'xxx', minWaitMs = 0, limit } = query;
    const { pops, site, match, withheld } = this.#resolve(all, query);
    const filter: RequestFilter = {
      site,
      match,
      method: method?.toUpperCase() ?? null,
      cache,
      statuses: [Number(status.replaceAll('x', '0')), Number(status.replaceAll('x', '9'))],
      minWaitMs,
    };
    const { replies, unreachable } = await askPops(
      this.#parts,
      pops,
      TAIL_PROTOCOL,
      { id, filter },
      this.#ownTail,
    );
    const requests = replies
      .flatMap(({ pop, reply }) =>
        reply.requests.map(({ agent, isImpaired: _, ...request }) => ({
          pop,
          ...request,
          ...(query.agent && { agent: agent ?? null }),
        })),
      )
      .sort((a, b) => a.at - b.at);
    return {
      id,
      requests: requests.slice(-limit),
      skipped: replies.reduce((sum, { reply }) => sum + reply.skipped, Math.max(0, requests.length - limit)),
      started: replies.filter(({ reply }) => reply.isNew).map(({ pop }) => pop),
      unreachable,
      withheld,
    };
  }

  readonly #ownTop = (request: TopRequest & { of?: Sender }, peer?: PopId): TopReport => {
    const { clock, edge } = this.#parts;
    const shown = peer && this.#sitesShownTo(peer);
    const { top, senders } = edge.core.seen;
    return (request.of ? senders[request.of] : top).read(
      request,
      (site) => shown?.has(site) ?? true,
      clock.monotonic(),
    );
  };

  readonly #ownTail = ({ id, filter }: TailRequest, peer?: PopId): TailReport => {
    const { clock, edge } = this.#parts;
    const order = { id: `${peer ?? ''} ${id}`, filter, shown: peer && this.#sitesShownTo(peer) };
    const report = edge.core.seen.tails.read(order, clock.monotonic());
    // HTTP threads learn of a tail when they report, which a quiet one does rarely.
    if (report.isNew) void edge.listeners.threads?.();
    return report;
  };

  /** Of a request for no site, only the host is kept. */
  #sitesShownTo(peer: PopId): Set<string> {
    const { audience, operator } = this.#parts;
    const allowed = operator.charters.current().sites.filter((site) => audience.allows(site, peer));
    return new Set([NO_SITE, ...allowed.map(({ id }) => id)]);
  }

  /** Throws `RPC_PARAMS` for an unknown site or PoP. */
  #resolve(all: readonly NamedPop[], { site, pop, match = '' }: Scope) {
    const { audience, operator } = this.#parts;
    const sites = operator.charters.current().sites.filter(({ id }) => id === (site ?? id));
    const pops = all.filter(({ name }) => name === (pop ?? name));
    if (site !== undefined && sites.length === 0)
      throw new PresageError('RPC_PARAMS', `site: no site is called ${site}; \`presage sites\` lists them`);
    if (pops.length === 0)
      throw new PresageError('RPC_PARAMS', `pop: no PoP is called ${pop}; \`presage peers\` lists them`);
    const withheld = sites.filter((one) => !audience.allowsSelf(one)).map(({ id }) => id);
    return { pops, site: site ?? null, match: match.replace(/^https?:\/\//, ''), withheld };
  }
}
