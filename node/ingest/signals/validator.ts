import type { DemandSignal } from '../../../forecasting/signals/signals.ts';
import { attempt } from '../../../protocol/core/attempt.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { codeOf, type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import {
  isRegionId,
  type Key16,
  key16Of,
  type RegionId,
  type ResourceKey,
  type SiteId,
} from '../../../protocol/core/ids.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { TokenBucket } from '../../../protocol/core/token-bucket.ts';
import { canonicalHost, canonicalTarget, hostName } from '../../../protocol/sites/key.ts';
import { keyingOf } from '../../../protocol/sites/keying.ts';
import type { Names } from '../../../protocol/sites/resources.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
import type { Mention } from './connector.ts';

/** Rate limit per source. Further signals are rejected. */
const RATE = { perSecond: 10, burst: 600 };
const SOURCES_MAX = 64;
/** Maximum number of signals remembered for detecting duplicates. */
const REMEMBERED_MAX = 20_000;
/** A repeated signal is accepted again if its strength has grown by this factor. */
const GROWTH = 2;
/** How far in the future a signal may be dated, demand ms. Later demand needs an announcement. */
const AHEAD_MS = 300_000;
const STRENGTH_MAX = 1e9;

/** A resource that a URL names. */
export interface SignaledResource {
  readonly key16: Key16;
  readonly key: ResourceKey;
  readonly site: SiteId;
}

export interface SignalValidatorDeps extends Pick<World, 'clock' | 'demand' | 'metrics'> {
  readonly sites: Pick<Sites, 'ofHost'>;
  readonly names: Pick<Names, 'get' | 'learn'>;
  regions(): readonly RegionId[];
  /** How long a signal stays active, demand ms. */
  horizonMs(): number;
  deliver(signals: readonly DemandSignal[]): void;
}

/** The outcome of a mention: accepted (`taken`), a duplicate (`repeated`), or the reason for rejecting it. */
export type SignalVerdict = 'taken' | 'repeated' | ErrorCode;

/** Counts of a source's signals by outcome, for `status`. */
export interface SourceCounts {
  readonly source: string;
  readonly taken: number;
  readonly repeated: number;
  readonly refused: number;
  /** Real time of the last accepted signal, ms. */
  readonly lastAt: number | undefined;
}

interface Source {
  taken: number;
  repeated: number;
  refused: number;
  lastAt: number | undefined;
  /** Rate limit, on the monotonic clock. */
  readonly allowance: TokenBucket;
}

/**
 * Turns mentions from all sources into signals: maps URLs to resources, drops duplicates, limits each source's rate and
 * counts the outcomes.
 */
export class SignalValidator {
  readonly #deps: SignalValidatorDeps;
  readonly #sources = new Map<string, Source>();
  readonly #remembered = new BoundedMap<string, { strength: number; until: number }>(REMEMBERED_MAX);

  constructor(deps: SignalValidatorDeps) {
    this.#deps = deps;
  }

  /**
   * Returns the resource that an absolute URL names. Throws `INPUT_MALFORMED`, `HTTP_MALFORMED`, `HTTP_TOO_LARGE`,
   * `HTTP_UNKNOWN_SITE` or, for a signed URL, `HTTP_FORBIDDEN`.
   */
  resolve(text: string): SignaledResource {
    const url = URL.parse(text);
    if (!url || !/^https?:$/.test(url.protocol) || url.host === '')
      throw new PresageError('INPUT_MALFORMED', 'a signal needs an absolute http(s) URL');
    const host = canonicalHost(url.host, url.protocol === 'https:' ? 443 : 80);
    const { sites, names } = this.#deps;
    const site = sites.ofHost(hostName(host));
    if (site === undefined) throw new PresageError('HTTP_UNKNOWN_SITE', `no site serves ${host}`);
    const { key, signed } = canonicalTarget(host, `${url.pathname}${url.search}`, keyingOf(site));
    if (signed) throw new PresageError('HTTP_FORBIDDEN', 'the URL is signed');
    const key16 = key16Of(key, site.secret);
    // A catch-all site would match every URL on the web, so accept only resources that this PoP already knows.
    if (!site.hosts.includes(hostName(host)) && names.get(key16) === undefined)
      throw new PresageError('HTTP_UNKNOWN_SITE', `no site serves ${host} by name`);
    return { key16, key, site: site.id };
  }

  /** Whether a URL belongs to one of our sites. */
  concerns(url: string): boolean {
    return attempt(() => this.resolve(url)) !== undefined;
  }

  /** Validates mentions and delivers the accepted ones. Returns one verdict per mention, in order. */
  take(source: string, mentions: readonly Mention[]): SignalVerdict[] {
    const { clock, metrics } = this.#deps;
    const known = this.#source(source);
    const signals: DemandSignal[] = [];
    const verdicts = mentions.map((one): SignalVerdict => {
      const verdict = known === undefined ? 'MAILBOX_FULL' : this.#validate(source, known, one, signals);
      const outcome = verdict === 'taken' || verdict === 'repeated' ? verdict : 'refused';
      metrics.count('signals_total', { outcome, code: outcome === 'refused' ? verdict : '' });
      if (known !== undefined) {
        known[outcome] += 1;
        if (outcome === 'taken') known.lastAt = clock.now();
      }
      return verdict;
    });
    if (signals.length > 0) this.#deps.deliver(signals);
    return verdicts;
  }

  /** Returns the counts, sorted by source. */
  counts(): SourceCounts[] {
    return [...this.#sources]
      .map(([source, { taken, repeated, refused, lastAt }]) => ({ source, taken, repeated, refused, lastAt }))
      .sort((a, b) => (a.source < b.source ? -1 : 1));
  }

  #validate(source: string, counts: Source, one: Mention, signals: DemandSignal[]): SignalVerdict {
    const { names, demand, horizonMs, regions } = this.#deps;
    try {
      const { url, strength, at, region } = one;
      const now = Math.floor(demand.now());
      if (!(strength > 0 && strength <= STRENGTH_MAX)) return 'INPUT_MALFORMED';
      if (at !== undefined && !(at > now - horizonMs() && at <= now + AHEAD_MS)) return 'INPUT_MALFORMED';
      if (region !== undefined && !(isRegionId(region) && regions().includes(region)))
        return 'INPUT_MALFORMED';
      const { key16, key, site } = this.resolve(url);
      const id = `${source} ${key16} ${region ?? ''}`;
      const last = this.#remembered.get(id);
      if (last && now < last.until && strength < GROWTH * last.strength) return 'repeated';
      if (!counts.allowance.take(this.#deps.clock.monotonic())) return 'MAILBOX_FULL';
      names.learn(key16, { key, site });
      this.#remembered.set(id, { strength, until: now + horizonMs() });
      signals.push({
        source,
        key16,
        site,
        strength,
        at: at ?? now,
        ...(region !== undefined && { region: region as RegionId }),
      });
      return 'taken';
    } catch (error) {
      return codeOf(error, 'INPUT_MALFORMED');
    }
  }

  /** Returns the state of a source, creating it if necessary. Returns undefined if there are too many sources. */
  #source(name: string): Source | undefined {
    const known = this.#sources.get(name);
    if (known !== undefined || this.#sources.size >= SOURCES_MAX) return known;
    const allowance = new TokenBucket(RATE, this.#deps.clock.monotonic());
    const made: Source = { taken: 0, repeated: 0, refused: 0, lastAt: undefined, allowance };
    this.#sources.set(name, made);
    return made;
  }
}
