import type { SiteCertificate } from '../../../protocol/certificates/certificate.ts';
import type { RenewalWindow } from '../../../protocol/certificates/schedule.ts';
import { coded } from '../../../protocol/core/errors.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { type Steps, wait } from '../../kernel/steps.ts';
import type { Authority } from './authority.ts';
import type { Holdings } from './holdings.ts';

const HOUR_MS = 3_600_000;
/** Interval between requests, and the bounds of one that the authority chooses (RFC 9773 §4.3), ms. */
const INTERVAL_MS = 6 * HOUR_MS;
const INTERVAL_MIN_MS = 60_000;
const INTERVAL_MAX_MS = 24 * HOUR_MS;

interface Deps extends Pick<World, 'clock' | 'log'> {
  readonly holdings: Holdings;
  readonly authority: Authority;
}

/** The times at which the certificate authority asks for renewals (ARI). It moves them up before it revokes. */
export class RenewalWindows {
  readonly #deps: Deps;
  /** By id of the certificate. */
  readonly #known = new Map<string, { readonly window: RenewalWindow | undefined; readonly askAt: number }>();
  #pausedUntil = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  of(held: SiteCertificate | undefined): RenewalWindow | undefined {
    return held && this.#known.get(held.id)?.window;
  }

  /** Requests the windows that are unknown or old, and calls `changed` for each new one. Returns when to call again. */
  *refresh(changed: () => void): Steps<number> {
    const { holdings, authority, clock, log } = this.#deps;
    const inUse = [...holdings.wanted.values()].flatMap(({ site, acme }) => {
      const { current } = holdings.of(site);
      // Skip certificates of an authority that the charter does not name, or a peer could choose the server to contact.
      return current?.directory === acme.directory && current.notAfter > clock.now() ? [current] : [];
    });
    const ids = new Set(inUse.map(({ id }) => id));
    for (const id of this.#known.keys()) if (!ids.has(id)) this.#known.delete(id);
    const askAt = ({ id }: SiteCertificate) => Math.max(this.#known.get(id)?.askAt ?? 0, this.#pausedUntil);
    for (const held of inUse) {
      if (askAt(held) > clock.monotonic()) continue;
      const before = this.of(held);
      try {
        const { window, retryAfterMs = INTERVAL_MS } = yield* wait(authority.advise(held));
        const delayMs = Math.min(Math.max(retryAfterMs, INTERVAL_MIN_MS), INTERVAL_MAX_MS);
        this.#known.set(held.id, { window, askAt: clock.monotonic() + delayMs });
        if (window?.start !== before?.start || window?.end !== before?.end) changed();
      } catch (error) {
        const { code, message } = coded(error);
        if (code === 'CANCELLED') break;
        log.warn('renewal information could not be read', { id: held.id, code, reason: message });
        this.#known.set(held.id, { window: before, askAt: clock.monotonic() + INTERVAL_MS });
        if (code === 'ACME_UNREACHABLE') this.#pausedUntil = clock.monotonic() + HOUR_MS;
      }
    }
    return Math.min(clock.monotonic() + INTERVAL_MAX_MS, ...inUse.map(askAt));
  }
}
