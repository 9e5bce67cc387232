import { coded, PresageError } from '../../../../protocol/core/errors.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { isDenial } from '../../../../protocol/core/origin-statuses.ts';
import { highest } from '../../../../protocol/core/ports/limits.ts';
import { declareLimit, type Limit } from '../../../../protocol/core/ports/metrics.ts';
import { NO_TRACER } from '../../../../protocol/core/ports/tracer.ts';
import { sleep } from '../../../../protocol/core/ports/waiting.ts';
import type { World } from '../../../../protocol/core/ports/world.ts';
import type { NamedPop } from '../../../../protocol/core/replica.ts';
import type { PurgeSet } from '../../../../protocol/purge/invalidation/purge-set.ts';
import {
  type ParentHead,
  RESPONSES_MAX,
  type RelayRequest,
} from '../../../../protocol/replication/parent-messages.ts';
import { SOURCES_MAX } from '../../../../protocol/replication/provenance/signature.ts';
import type { Audience } from '../../../../protocol/sites/audience.ts';
import { SPREAD_MS, wayOf } from '../../../../protocol/sites/periods.ts';
import type { Sites } from '../../../../protocol/sites/sites.ts';
import type { SlotClaim } from '../../../platform/fair-queue.ts';
import { ABANDONED, type Requester } from '../../admission/quotas.ts';
import type { Resolved } from '../../admission/request.ts';
import type { FromParent, ParentRequest } from '../../cache/cluster.ts';
import { ArrivingBody } from '../../messages/origin-body.ts';
import { waitInLine } from '../../messages/stopwatch.ts';
import { ORIGIN_DEFAULTS } from '../../origins/options.ts';
import type { OriginResponse } from '../../origins/origin.ts';
import { continuedResponse } from '../../origins/resuming.ts';
import { type Fields, firstOf } from '../../semantics/fields.ts';
import { ageValue } from '../../semantics/freshness.ts';
import { purgeableOf } from './fence.ts';
import { ParentLink, type ParentLinkDeps } from './parent-link.ts';
import type { ParentResponse } from './parent-response.ts';
import { RelayedSlices } from './relayed-slices.ts';

/** Time that a parent may take beyond `originTimeout` to report a failure of the origin, real ms. */
const PAUSE_MS = 120_000;
/** How often a PoP that needs its parent asks again while a purge or a charter spreads. */
const REPEATS_MAX = 2;
/** Errors of a parent's own request after which a client may still reach the origin directly. */
const UNANSWERED = new Set(['ORIGIN_UNREACHABLE', 'ORIGIN_BUSY', 'ORIGIN_TLS']);

export interface ParentClientDeps
  extends ParentLinkDeps,
    Pick<World, 'metrics' | 'log' | 'demand' | 'tracer'> {
  readonly audience: Audience;
  readonly sites: Pick<Sites, 'ofId' | 'all'>;
  readonly purges: Pick<PurgeSet, 'covers' | 'isUpToDate' | 'beginPull'>;
  nameOf(pop: PopId): string | undefined;
}

interface Asking extends ParentRequest {
  /** Whether this PoP's own way to the origin fails. The request then waits for a parent that is full, and takes any version. */
  readonly needsParent: boolean;
  /** Whether the request should go directly after a parent has got this status. */
  doubts(pop: PopId, status: number, isBackground: boolean): boolean;
}

type Answer = Omit<FromParent, 'sources'>;

/** Whether a parent has stored another version than the one asked for. Only the origin knows which is current. */
const hasOtherVersion = ({ response, sharedForMs }: Answer, { headers }: Asking): boolean =>
  sharedForMs !== undefined && response.status !== 206 && firstOf(headers, 'if-range') !== undefined;

/** Sends misses to parents. If one fails, before or during its response, the next one or the origin takes over. */
export class ParentClient {
  readonly #deps: ParentClientDeps;
  readonly #links = new Map<PopId, ParentLink>();
  readonly #limit: Limit;

  constructor(deps: ParentClientDeps) {
    this.#deps = deps;
    this.#limit = declareLimit(deps.metrics, 'client.shield', {
      max: RESPONSES_MAX / 4,
      used: () => highest(this.#links.values(), ({ places }) => places.mostHeld),
    });
  }

  /** See `ParentRoute.fetch`. */
  async fetch(pops: readonly PopId[], file: Resolved, request: Asking): Promise<FromParent | undefined> {
    const untried = [...pops];
    const sources: NamedPop[] = [];
    let last: Answer | undefined;
    const ask = async (headers: Fields) => {
      last = await this.#askInTurn(untried, file, { ...request, headers }, sources);
      return last;
    };
    const first = await ask(request.headers);
    if (!first) return undefined;
    const response = continuedResponse(first.response, {
      clock: this.#deps.clock,
      isShareable: request.isShareable,
      // Try no other source if the origin's own body has failed, which would have cut a direct response too.
      mayContinue: ({ code }) => !code.startsWith('ORIGIN_'),
      attempts: pops.length + 1,
      headers: request.headers,
      send: async (headers) => (await ask(headers))?.response ?? request.direct(headers),
      isTrusted: () =>
        request.trustsValidator(first.response.headers) &&
        sources.every(({ pop }) => this.#deps.audience.allows(file.site, pop)),
    });
    return { ...first, response, sources, list: () => last?.list() };
  }

  /** Takes parents from `untried` until one answers, and adds the PoPs on which that answer relies to `sources`. */
  async #askInTurn(
    untried: PopId[],
    file: Resolved,
    request: Asking,
    sources: NamedPop[],
  ): Promise<Answer | undefined> {
    const { metrics, tracer = NO_TRACER } = this.#deps;
    let repeats = 0;
    for (let pop = untried.shift(); pop; pop = untried.shift()) {
      const link = this.#linkTo(pop);
      const mayWait = request.needsParent && !request.isBackground && untried.length === 0;
      const place =
        this.#takePlace(link, request) ?? (mayWait && (await this.#awaitPlace(link, file, request)));
      if (!place) continue;
      const earlier = sources.length;
      try {
        this.#rely(sources, [pop], file);
        const span = { name: 'parent', attributes: { 'presage.peer': pop } };
        const answer = await tracer.call(span, (traceparent) =>
          this.#ask(link, place, file, request, sources, traceparent),
        );
        metrics.count('shielded_requests_total', { outcome: 'answered' });
        const { status, body } = answer.response;
        // Go direct after a doubtful status. Background requests do so only after a denial, to obey the origin's pause.
        // The same holds while this PoP's own way fails, because the parent's status is better than a 502.
        const isEager = !request.isBackground && !request.needsParent;
        const isDoubted = (isEager || isDenial(status)) && request.doubts(pop, status, request.isBackground);
        if (!isDoubted && (request.needsParent || !hasOtherVersion(answer, request))) return answer;
        body.destroy();
        sources.length = earlier;
        return undefined;
      } catch (thrown) {
        const error = coded(thrown);
        place.release();
        sources.length = earlier;
        if (request.signal.aborted) throw ABANDONED;
        metrics.count('shielded_requests_total', { outcome: error.code });
        if (error.code === 'CONTENT_FENCED') {
          if (!request.needsParent || repeats++ === REPEATS_MAX) return undefined;
          untried.unshift(pop);
        }
        if (
          mayWait &&
          error.data.code === 'CONTENT_FORBIDDEN' &&
          this.#isCurrent(file) &&
          repeats++ < REPEATS_MAX
        ) {
          await sleep(this.#deps.clock, SPREAD_MS / REPEATS_MAX);
          untried.unshift(pop);
        }
        const isDirect = UNANSWERED.has(error.code);
        if (
          !request.isBackground &&
          (isDirect || error.code === 'ORIGIN_TIMEOUT') &&
          (request.doubts(pop, 504, false) || isDirect)
        )
          return undefined;
        const isUseless = error.data.discarded ? request.stripped : request.isBackground;
        if (error.code === 'CONTENT_UNCACHEABLE' ? isUseless : error.code.startsWith('ORIGIN_')) throw error;
      }
    }
    return undefined;
  }

  #isCurrent({ site }: Resolved): boolean {
    return this.#deps.sites.ofId(site.id) === site;
  }

  #linkTo(pop: PopId): ParentLink {
    return this.#links.getOrInsertComputed(pop, () => new ParentLink(pop, this.#deps));
  }

  /** Throws if this PoP would not take content from that one, or has no place left there. */
  #askRelay(pop: PopId, { site }: Resolved, relay: RelayRequest, { network }: Requester): ParentResponse {
    const { audience, watchdog } = this.#deps;
    if (!audience.peers(site).includes(pop) || watchdog.skips(pop, 'fetches'))
      throw new PresageError('PEER_UNKNOWN');
    const link = this.#linkTo(pop);
    const place = link.places.take(network, RESPONSES_MAX);
    if (!place) throw new PresageError('PEER_BUSY');
    // Only the records say what the bytes must be, so nothing else that a relay says matters.
    const ignore = (): void => undefined;
    return link.request(
      { relay },
      { place, pauseMs: PAUSE_MS, interim: ignore, waited: ignore, reliesOn: ignore },
    );
  }

  #shareOf({ hasQuotas }: Requester): number {
    return hasQuotas ? this.#limit.max : RESPONSES_MAX;
  }

  #takePlace({ places }: ParentLink, { requester }: Asking): SlotClaim | undefined {
    const place = places.take(requester.network, this.#shareOf(requester));
    if (!place) this.#limit.reject();
    return place;
  }

  /** Waits until a response that ends leaves a place, for as long as the origin may take. */
  async #awaitPlace(
    { places }: ParentLink,
    file: Resolved,
    { requester, signal }: Asking,
  ): Promise<SlotClaim | undefined> {
    const { originTimeout: patienceMs = ORIGIN_DEFAULTS.passTimeoutMs } = file.effectiveRules.settings;
    const inLine = { clock: this.#deps.clock, signal, stopwatch: requester.stopwatch, patienceMs };
    let place: SlotClaim | undefined;
    const end = await waitInLine('peer', inLine, (entered) => {
      place = places.claim(requester.network, entered, this.#shareOf(requester));
      return place.release;
    });
    return end === 'entered' ? place : undefined;
  }

  async #ask(
    link: ParentLink,
    place: SlotClaim,
    file: Resolved,
    { path, headers, isBackground, stripped, requester, source, signal, interim, left }: ParentRequest,
    sources: NamedPop[],
    traceparent: string | undefined,
  ): Promise<Answer> {
    const { clock, demand, metrics, log, purges, watchdog } = this.#deps;
    const isUpToDate = purges.beginPull();
    const { formerHashes, settings } = file.effectiveRules;
    // A parent of any release accepts the former hash.
    const configHash = formerHashes[0] ?? file.effectiveRules.configHash;
    const { key, site } = file;
    const requestedAt = clock.now();
    signal.throwIfAborted();
    const relayed: RelayedSlices = new RelayedSlices({
      clock,
      metrics,
      log,
      parent: link.pop,
      key: file.key,
      ask: (pop, relay) => this.#askRelay(pop, file, { ...relay, isBackground }, requester),
      waited: (ms) => arriving.waited(ms),
      report: (bytes, left) => arriving.report(bytes, left),
      garbled: (pop) => watchdog.countGarbled(pop),
    });
    const arriving: ParentResponse = link.request(
      { request: { key, path, configHash, headers, isBackground, stripped, traceparent }, way: wayOf(site) },
      {
        place,
        relayed,
        pauseMs: (settings.originTimeout ?? 0) + PAUSE_MS,
        interim: (status, fields) => interim?.(status, fields),
        waited: ({ connection, origin, collapsed }) =>
          requester.stopwatch?.explain('peer', { connection, origin, collapsed }),
        reliesOn: (pops) => this.#rely(sources, pops, file),
      },
    );
    const close = () => {
      signal.removeEventListener('abort', close);
      if (arriving.isUnfinished) left();
      arriving.fail(ABANDONED);
      relayed.close();
    };
    signal.addEventListener('abort', close);
    try {
      const head = await arriving.head();
      if (!isUpToDate(link.pop) || this.#isOutdated(head, file, sources))
        throw new PresageError('CONTENT_FENCED');
      const { status, length, framed, sharedForMs } = head;
      const receivedAt = clock.now() - (sharedForMs ?? 0) / demand.speed;
      const response: OriginResponse = {
        status,
        headers: length === undefined ? head.headers : [...head.headers, ['content-length', String(length)]],
        body: new ArrivingBody(
          arriving.pieces((bytes) => metrics.count('pulled_bytes_total', { source }, bytes)),
          close,
        ),
        length,
        framed,
        trailers: () => arriving.trailers,
        requestedAt: sharedForMs === undefined ? requestedAt : receivedAt,
        receivedAt,
        age: sharedForMs === undefined ? undefined : ageValue(head.headers),
      };
      return { response, sharedForMs, list: () => relayed.list };
    } catch (error) {
      close();
      throw error;
    }
  }

  /** Whether this PoP knows of a purge or a write that the parent did not know of. */
  #isOutdated({ status, headers, fence }: ParentHead, file: Resolved, sources: readonly NamedPop[]): boolean {
    const pops = sources.map(({ pop }) => pop);
    return (
      !!fence && this.#deps.purges.covers(fence, { ...purgeableOf(file, headers, pops), status }) !== 'valid'
    );
  }

  /** Throws `CONTENT_PROVENANCE`. This PoP will be the last of the sources, when it signs the response. */
  #rely(sources: NamedPop[], pops: readonly PopId[], { site }: Resolved): void {
    const { audience, nameOf } = this.#deps;
    for (const pop of pops) {
      if (sources.some((source) => source.pop === pop)) continue;
      const name = nameOf(pop);
      if (name === undefined || !audience.allows(site, pop) || sources.length >= SOURCES_MAX - 1)
        throw new PresageError('CONTENT_PROVENANCE');
      sources.push({ pop, name });
    }
  }
}
