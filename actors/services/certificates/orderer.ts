import type { SiteCertificate, Wanted } from '../../../protocol/certificates/certificate.ts';
import { afterFailure, isHopeless, type OrderFailure } from '../../../protocol/certificates/schedule.ts';
import { orderedNames } from '../../../protocol/cluster/charter/acme.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import type { ActorContext } from '../../kernel/actor.ts';
import { begin, type Steps, wait } from '../../kernel/steps.ts';
import type { Authority, Placed } from './authority.ts';
import type { CertificateExchange, ExchangeDeps } from './exchange.ts';

interface OrdererDeps extends Pick<ExchangeDeps, 'holdings' | 'chains' | 'peers'> {
  readonly authority: Authority;
  readonly exchange: CertificateExchange;
}

/** Carries out the renewer's orders, and stores enough of each that no interruption loses its certificate. */
export class Orderer {
  readonly #deps: OrdererDeps;
  readonly #context: ActorContext<never>;
  /** The failure before each order that the authority has not answered yet. */
  readonly #unanswered = new Map<SiteId, OrderFailure | undefined>();

  constructor(deps: OrdererDeps, context: ActorContext<never>) {
    this.#deps = deps;
    this.#context = context;
  }

  /** An order that a shutdown interrupts has not failed. One that a crash interrupts has. */
  stop(): Promise<void> {
    const { holdings } = this.#deps;
    for (const [site, failure] of this.#unanswered) holdings.setFailure(site, failure);
    return holdings.save();
  }

  /** Returns the error, if the order fails. */
  *order(wanted: Wanted, isDue: boolean): Steps<PresageError | undefined> {
    const { holdings, chains, peers } = this.#deps;
    const { clock, log, metrics } = this.#context;
    const { site, acme, names, subject } = wanted;
    const { current, failure } = holdings.of(site);
    // Record a failure only if the order is due, or an early one by the operator could delay the next renewal.
    const fail = (fault: Parameters<typeof afterFailure>[2]) => {
      if (isDue && holdings.wanted.get(site)?.subject === subject)
        holdings.setFailure(site, afterFailure(failure, wanted, fault, clock.now()));
    };
    // The order counts as failed until it has succeeded, so that a PoP that keeps crashing does not keep ordering.
    fail(failure ? { code: failure.code, detail: failure.detail } : { code: 'CANCELLED', detail: '' });
    this.#unanswered.set(site, failure);
    yield* wait(holdings.save());
    const open = holdings.openOrder(site);
    log.info(open ? 'continuing the order of a certificate' : 'ordering a certificate', {
      site,
      names,
      directory: acme.directory,
    });
    try {
      const isOwn = current?.orderedBy === peers.self && current.directory === acme.directory;
      const ordered = this.#deps.authority.order({
        acme,
        names: orderedNames(names),
        open,
        keep: (placed) => this.#context.serve(() => begin(this.#context, this.#keep(wanted, placed))),
        replaces: isOwn ? current.certificate : undefined,
        // Prefer HTTP-01 after every other failure, because DNS-01 keeps failing if the zone is not delegated.
        prefersHttp: (failure?.count ?? 0) % 2 === 1,
      });
      const pair = yield* wait(ordered);
      this.#unanswered.delete(site);
      // Use the current audience, not that from the start of the order, because the key has not left this PoP yet.
      const latest = holdings.wanted.get(site);
      if (!latest) throw new PresageError('CANCELLED', 'the site no longer needs a certificate on this PoP');
      const issued: SiteCertificate = {
        ...chains.inspect({ ...pair, names }, clock.now()),
        certificate: pair.certificate,
        key: pair.key,
        names,
        directory: acme.directory,
        subject,
        orderedBy: peers.self,
        orderedAt: Math.floor(clock.now()),
        audience: latest.audience,
      };
      holdings.install(latest, issued);
      yield* wait(holdings.save());
      metrics.count('certificate_orders_total', { result: 'issued' });
      log.info('certificate issued', {
        site,
        id: issued.id,
        expires: new Date(issued.notAfter).toISOString(),
      });
      return undefined;
    } catch (thrown) {
      const error = coded(thrown);
      const { code, message, data } = error;
      this.#unanswered.delete(site);
      if (code === 'CANCELLED') {
        holdings.setFailure(site, failure);
        return error;
      }
      const left = holdings.openOrder(site);
      if (left && isHopeless(left, error, clock.now())) holdings.setOpen(site, undefined);
      fail({ code, detail: message, retryAfterMs: Number(data.retryAfterMs ?? 0) });
      metrics.count('certificate_orders_total', { result: 'failed' });
      metrics.count('errors_total', { code });
      log.error('certificate could not be ordered', { site, code, reason: message });
      return error;
    }
  }

  /** Stores an open order, and tells the peers, so that they wait for it even if this PoP crashes. */
  *#keep({ site, names, acme }: Wanted, placed: Placed | undefined): Steps {
    const { holdings, exchange } = this.#deps;
    const orderedAt = Math.floor(this.#context.clock.now());
    holdings.setOpen(site, placed && { ...placed, names, directory: acme.directory, orderedAt });
    // Undo the failure that `order` recorded in advance, so that a restart continues the order without waiting.
    // Completing it costs no further certificate.
    if (placed) holdings.setFailure(site, this.#unanswered.get(site));
    yield* wait(holdings.save());
    yield* exchange.compare([site]);
  }
}
