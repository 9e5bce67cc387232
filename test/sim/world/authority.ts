import { hash, X509Certificate } from 'node:crypto';
import type { Authority, CertificateOrder } from '../../../actors/services/certificates/authority.ts';
import type { AcmeClientDeps } from '../../../node/http/tls/acme/client.ts';
import { httpChallengeName } from '../../../protocol/certificates/challenges.ts';
import type { Acme } from '../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { Issuer } from '../../acme/issuer.ts';

/** The settings of a charter whose sites have `certificate: 'auto'`. */
export const SIMULATED_ACME: Acme = { directory: 'https://authority.example/directory' };
/** Time that an order takes after its proofs are published, ms. */
export const ORDER_MS = 2_000;
const LIFETIME_MS = 90 * 86_400_000;

/** A certificate authority in memory, which demands HTTP-01. */
export class VirtualAuthority {
  readonly orders: (CertificateOrder & { readonly pop: string })[] = [];
  /** Ids of the revoked certificates. */
  readonly revoked: string[] = [];
  /** Returns the response of the PoP that a name leads to. If unset, each challenge succeeds. */
  respond: ((host: string, token: string) => string | undefined) | undefined;
  #issuer: Issuer | undefined;

  /** Creates the client for one run of a PoP. */
  client(pop: string, clock: Clock, { publish, signal }: AcmeClientDeps): Authority {
    return {
      order: async (order) => {
        const { names } = order;
        const token = `token-${this.orders.push({ ...order, pop })}`;
        await publish(names.map((name) => ({ name: httpChallengeName(name, token), value: token })));
        await new Promise<void>((resolve) => clock.after(ORDER_MS, resolve));
        if (signal.aborted) throw new PresageError('CANCELLED');
        if (names.some((name) => this.respond && this.respond(name, token) !== token))
          throw new PresageError('ACME_HTTP_CHALLENGE', 'HTTP-01 failed: no answer');
        this.#issuer ??= new Issuer();
        return this.#issuer.issue({ names, notBefore: clock.now(), notAfter: clock.now() + LIFETIME_MS });
      },
      advise: async () => ({ window: undefined, retryAfterMs: undefined }),
      revoke: async ({ certificate }) =>
        void this.revoked.push(hash('sha256', new X509Certificate(certificate).raw)),
    };
  }
}
