import { BoundedMap } from '../../../protocol/bounded-map.ts';
import { commonVariant, type Replica } from '../../../protocol/replica.ts';
import type { EdgeContext } from '../cache/context.ts';
import { FACTS } from '../semantics/variants.ts';
import type { FillRequest } from './fill.ts';
import { forCommonVariant } from './purposes.ts';
import { fieldsSelecting, madeUpRequest } from './requests.ts';

const TRIED_MAX = 16_384;

/**
 * Finds out that unknown request headers do not matter, such as an id that differs for each request. Otherwise, each of
 * their values would have its own variant, and none of them a hit.
 */
export class CommonVariants {
  readonly #context: EdgeContext;
  readonly #complete: (request: FillRequest) => Promise<Replica | undefined>;
  /** Bodies for which the request is in progress, or got another response. */
  readonly #tried = new BoundedMap<string, true>(TRIED_MAX);

  /** `complete` runs a fill without a client. */
  constructor(context: EdgeContext, complete: (request: FillRequest) => Promise<Replica | undefined>) {
    this.#context = context;
    this.#complete = complete;
  }

  /**
   * Requests the common variant once a second particular one has the same body, and keeps it if it has that body too.
   * Never rejects.
   */
  async consider({ resolved, lines, requester }: FillRequest, replica: Replica): Promise<void> {
    const { deps, via, options } = this.#context;
    if (!options.makesOwnRequests) return;
    const { site, key16 } = resolved;
    const stored = this.#context.stored(replica, site);
    const { status, lifetimeMs, bodyId } = stored;
    const variant = commonVariant(replica.variant);
    const fields = fieldsSelecting(variant);
    if (!fields || status >= 300 || lifetimeMs === 0 || resolved.signed || lines(FACTS.unknown).length === 0)
      return;
    const equal = (await deps.index.load(key16))
      .filter((other) => commonVariant(other.variant) === variant)
      .map((other) => this.#context.stored(other, site))
      .filter((other) => other.status === status && other.bodyId === bodyId);
    const id = key16 + variant + bodyId;
    const isKnown = equal.some((other) => !other.isParticular && other.fresh(deps.demand.now()));
    if (equal.length < 2 || isKnown || this.#tried.has(id)) return;
    this.#tried.set(id, true);
    deps.metrics.count('edge_refetched_total');
    const request = forCommonVariant(madeUpRequest(via, site, resolved, fields), stored, requester.network);
    // The origin client counts failures.
    const common = await this.#complete(request).catch(() => undefined);
    if (common) this.#tried.delete(id);
  }
}
