import { isDeepStrictEqual } from 'node:util';
import {
  type Certificate,
  renews,
  verifyCertificate,
} from '../../protocol/cluster/membership/certificate.ts';
import type { Founder } from '../../protocol/cluster/membership/founders.ts';
import type { TrustAnchor } from '../../protocol/cluster/membership/genesis.ts';
import { PresageError } from '../../protocol/core/errors.ts';

const withoutDates = (certificate: Certificate) => ({ ...certificate, notBefore: 0, expiry: 0 });

/** The certificate of this PoP, which the operator can renew while the PoP runs. */
export class OwnCertificate {
  readonly #first: Certificate;
  readonly #trust: TrustAnchor | undefined;
  readonly #listeners = new Set<(renewed: Founder) => void>();
  #current: Founder;

  /** A standalone PoP has no `trust`. */
  constructor(own: Founder, trust: TrustAnchor | undefined) {
    this.#first = own.certificate;
    this.#current = own;
    this.#trust = trust;
  }

  get current(): Founder {
    return this.#current;
  }

  /** Whether a renewal has changed more than the dates. The PoP reads its region and addresses only at the start. */
  get needsRestart(): boolean {
    return !isDeepStrictEqual(withoutDates(this.#first), withoutDates(this.#current.certificate));
  }

  watch(listener: (renewed: Founder) => void): void {
    this.#listeners.add(listener);
  }

  /** Takes a certificate if it is newer than the current one, and returns whether it is. Throws `ADMIT_*`. */
  install(signed: Uint8Array, now: number): boolean {
    if (!this.#trust || Buffer.compare(signed, this.#current.signed) === 0) return false;
    const certificate = verifyCertificate(signed, this.#trust.operatorKey, this.#trust.genesis, now);
    const { pop, name } = this.#first;
    if (certificate.pop !== pop || certificate.name !== name)
      throw new PresageError('ADMIT_IDENTITY', 'a certificate with another key or name needs a restart');
    if (!renews(certificate, this.#current.certificate)) return false;
    this.#current = { certificate, signed };
    for (const listener of this.#listeners) listener(this.#current);
    return true;
  }
}
