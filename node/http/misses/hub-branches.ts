import { text } from 'node:stream/consumers';
import * as v from 'valibot';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { isFailure } from '../../../protocol/core/origin-statuses.ts';
import { presetOf, withFolder } from '../../../protocol/sites/folders.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Lookup } from '../cache/lookup.ts';
import { ownReply, type Reply } from '../cache/reply.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { fillFor } from '../fills/fill-request.ts';
import type { Fills } from '../fills/fills.ts';
import { backgroundRequest, commonFields } from '../fills/requests.ts';
import { during } from '../messages/stopwatch.ts';
import { discard } from '../origins/bodies.ts';
import { descriptionPathOf, filePathOf, HUB_PRESET, hubFileAt, isCommit } from '../semantics/hub-paths.ts';
import { SCHEME_FIELD } from '../semantics/vary.ts';

const COMMITS_MAX = 1_024;
const DESCRIPTION = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({ sha: v.pipe(v.string(), v.check(isCommit)) }),
);

/**
 * Redirects a request for a file of a model's branch to that of its commit. The branch's description tells which that is, and is
 * revalidated each time. So a file is stored once, and a preloaded model can also be pulled by its branch in an outage.
 */
export class HubBranches {
  readonly #context: EdgeContext;
  readonly #lookup: Lookup;
  readonly #fills: Fills;
  /** By the content of a description. */
  readonly #commits = new BoundedMap<string, string>(COMMITS_MAX);

  constructor(context: EdgeContext, lookup: Lookup, fills: Fills) {
    this.#context = context;
    this.#lookup = lookup;
    this.#fills = fills;
  }

  /** Returns undefined for any other request, and resolves to that if the model is not public. */
  redirect(exchange: Exchange): Promise<Reply | undefined> | undefined {
    const { site, path, host, effectiveRules } = exchange.resolved;
    if (presetOf(site, effectiveRules.settings) !== HUB_PRESET) return undefined;
    const { folder } = effectiveRules.settings;
    const file = hubFileAt(folder ? path.slice(folder.path.length - 1) : path);
    if (!file || isCommit(file.revision)) return undefined;
    const key = (host + withFolder(folder, descriptionPathOf(file))) as ResourceKey;
    return during(exchange.permit.stopwatch, 'origin', this.#commitOf(exchange, key)).then((revision) => {
      if (!revision) return undefined;
      const fields = [
        ['location', withFolder(folder, filePathOf({ ...file, revision }, file.rest))],
        ['x-repo-commit', revision],
        ['cache-control', 'no-store'],
      ] as const;
      return ownReply({ status: 307, fields }, { kind: 'none', detail: 'branch' });
    });
  }

  async #commitOf(exchange: Exchange, key: ResourceKey): Promise<string | undefined> {
    const { replica } = (await this.#description(exchange, key)) ?? {};
    if (!replica) return undefined;
    const known = this.#commits.get(replica.content);
    if (known) return known;
    const read = v.safeParse(DESCRIPTION, await text(this.#context.read(replica)).catch(() => ''));
    if (read.success) this.#commits.set(replica.content, read.output.sha);
    return read.success ? read.output.sha : undefined;
  }

  async #description(
    { request, resolved, permit }: Exchange,
    key: ResourceKey,
  ): Promise<StoredResponse | undefined> {
    const { options, deps, stalePolicy } = this.#context;
    const fields = commonFields(request.lines(SCHEME_FIELD)[0] === 'https');
    const outgoing = backgroundRequest(options, resolved.site, { key }, fields, { isAwaited: true });
    const replicas = await deps.index.load(outgoing.resolved.key16);
    const held = this.#lookup.select(outgoing.resolved, outgoing.lines, replicas)?.stored;
    await permit.beforeFetch();
    const { fill, leader } = this.#fills.join(
      fillFor('client', outgoing, { stored: held, skipsPeers: true, isDirect: true }),
    );
    const outcome = await fill.outcome;
    if (outcome.kind === 'uncacheable' && leader) discard(outcome.response);
    if (outcome.kind === 'failed' || (outcome.kind === 'uncacheable' && isFailure(outcome.response.status)))
      return stalePolicy.allows(held, outgoing.lines) ? held : undefined;
    if (outcome.kind === 'streaming') outcome.body.hurry();
    const replica = await fill.done;
    return replica?.status === 200 ? this.#context.stored(replica, resolved.site) : undefined;
  }
}
