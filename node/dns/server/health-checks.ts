import { request as requestHttp } from 'node:http';
import { request as requestHttps } from 'node:https';
import { connect } from 'node:net';
import type { Certificate } from '../../../protocol/cluster/membership/certificate.ts';
import { coded } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Log } from '../../../protocol/core/ports/log.ts';
import type { Metrics } from '../../../protocol/core/ports/metrics.ts';

/** The addresses and ports at which a PoP serves clients. */
export type CheckTarget = Pick<Certificate, 'pop' | 'addressesV4' | 'addressesV6' | 'ports'>;

export interface CheckOptions {
  readonly kind: 'tcp' | 'http' | 'https';
  /** Timeout of one check, real ms; 2 s by default. */
  readonly timeoutMs?: number | undefined;
}

export interface HealthCheckDeps {
  /** All PoPs that DNS may route to, including this one. */
  readonly targets: () => readonly CheckTarget[];
  /** Called after each round with whether each PoP responded. Omits PoPs whose checks were all inconclusive. */
  readonly checked: (answered: ReadonlyMap<PopId, boolean>) => void;
  readonly clock: Clock;
  readonly log: Log;
  readonly metrics: Metrics;
}

/** Pause between rounds, real ms. */
const INTERVAL_MS = 5_000;
const TIMEOUT_MS = 2_000;
const MAX_CONCURRENT = 64;
/** The only HTTP status that fails a check (RFC 9110 §15.6.4). */
const UNAVAILABLE = 503;
/** Local network errors, such as no route or no free port. They make a check inconclusive. */
const LOCAL_ERRORS = new Set(['ENETUNREACH', 'EADDRNOTAVAIL', 'EMFILE', 'ENOBUFS', 'EAFNOSUPPORT', 'EINVAL']);

type Outcome = boolean | undefined;

/**
 * Periodically checks the service addresses of all PoPs, the way clients reach them. A single failure does not change
 * routing; see `Hysteresis` in `protocol/routing/health.ts`.
 */
export class ServiceChecks {
  readonly #options: CheckOptions;
  readonly #deps: HealthCheckDeps;
  #cancel: (() => void) | undefined;
  #closed = false;

  constructor(options: CheckOptions, deps: HealthCheckDeps) {
    this.#options = options;
    this.#deps = deps;
  }

  /** Starts the periodic checks. Resolves after the first round, so that DNS need not route to unchecked PoPs. */
  async start(): Promise<void> {
    await this.round();
    this.#schedule();
  }

  close(): void {
    this.#closed = true;
    this.#cancel?.();
  }

  #schedule(): void {
    if (this.#closed) return;
    this.#cancel = this.#deps.clock.after(INTERVAL_MS, () => {
      void this.round()
        .catch((error: unknown) =>
          this.#deps.log.error('dns: health checks could not be run', { error: coded(error).message }),
        )
        .then(() => this.#schedule());
    });
  }

  /** Checks every address of every PoP once. A PoP passes if all its conclusive checks pass. */
  async round(): Promise<void> {
    const { kind } = this.#options;
    const jobs = this.#deps.targets().flatMap((target) => {
      const { http, https } = target.ports;
      const port = kind === 'http' ? http : kind === 'https' ? https : https || http;
      return [...target.addressesV4, ...target.addressesV6].map((host) => ({ pop: target.pop, host, port }));
    });
    const answered = new Map<PopId, boolean>();
    // All workers draw from the same iterator.
    const queue = jobs.values();
    const work = async () => {
      for (const { pop, host, port } of queue) {
        // Port 0 means that the PoP does not offer this service.
        const outcome = port === 0 ? false : await this.#check(host, port);
        if (outcome === undefined) continue;
        this.#deps.metrics.count('dns_checks_total', { outcome: outcome ? 'answered' : 'failed' });
        answered.set(pop, outcome && (answered.get(pop) ?? true));
      }
    };
    await Promise.all(Array.from({ length: Math.min(MAX_CONCURRENT, jobs.length) }, work));
    if (!this.#closed) this.#deps.checked(answered);
  }

  #check(host: string, port: number): Promise<Outcome> {
    const { kind, timeoutMs = TIMEOUT_MS } = this.#options;
    const { promise, resolve } = Promise.withResolvers<Outcome>();
    const failed = (error: NodeJS.ErrnoException) =>
      resolve(LOCAL_ERRORS.has(error.code ?? '') ? undefined : false);
    // `OPTIONS *` addresses the server itself (RFC 9110 §9.3.7), so the check never reaches an origin.
    const options = { host, port, path: '*', method: 'OPTIONS', agent: false, timeout: timeoutMs };
    const probe =
      kind === 'tcp'
        ? connect({ host, port, timeout: timeoutMs }, () => resolve(true))
        : // The check connects by IP address and only tests liveness, so it does not verify the certificate.
          (kind === 'http' ? requestHttp(options) : requestHttps({ ...options, rejectUnauthorized: false }))
            .on('response', ({ statusCode }) => resolve(statusCode !== UNAVAILABLE))
            .end();
    probe.on('error', failed).on('timeout', () => resolve(false));
    // The socket's idle timeout would never fire for a response that trickles in.
    const cancel = this.#deps.clock.after(timeoutMs, () => resolve(false));
    return promise.finally(() => {
      cancel();
      probe.destroy();
    });
  }
}
