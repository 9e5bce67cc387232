import type {
  Issued,
  OpenOrder,
  SiteCertificate,
  Wanted,
} from '../../../protocol/certificates/certificate.ts';
import type { RenewalWindow } from '../../../protocol/certificates/schedule.ts';

export interface CertificateOrder extends Pick<Wanted, 'acme' | 'names'> {
  /** Chain of the certificate that this one replaces, if this PoP has ordered it from the same authority. */
  readonly replaces: string | undefined;
  /** Whether to use HTTP-01 even for names that could use DNS-01. Wildcards cannot. */
  readonly prefersHttp: boolean;
  /** An interrupted order for the same names. A new one is placed only if the authority has declared it invalid. */
  readonly open?: Placed | undefined;
  /** Stores the order before the authority can issue its certificate, or forgets one that will have none. */
  keep?(placed: Placed | undefined): Promise<void>;
}

export type Placed = Pick<OpenOrder, 'url' | 'key' | 'csr'>;

export type ObtainedCertificate = Pick<SiteCertificate, 'directory' | 'certificate' | 'key'>;

export interface Advice {
  /** Undefined if the authority has no ARI. */
  readonly window: RenewalWindow | undefined;
  /** Time after which to ask again, ms. */
  readonly retryAfterMs: number | undefined;
}

/** Certificate authorities. Methods throw `ACME_*`, with `data.retryAfterMs` if the authority demands a delay. */
export interface Authority {
  /** Creates a key, and obtains a certificate for it. */
  order(order: CertificateOrder): Promise<Pick<SiteCertificate, 'certificate' | 'key'>>;
  advise(held: ObtainedCertificate): Promise<Advice>;
  /** Succeeds also if the certificate has been revoked before. */
  revoke(held: ObtainedCertificate): Promise<void>;
}

/** Checks of certificate chains, which need Node's TLS. */
export interface Chains {
  /** Returns what a chain says about itself. Throws `ACME_CERTIFICATE` unless it can serve its names now. */
  inspect(
    pair: Pick<SiteCertificate, 'certificate' | 'key' | 'names'>,
    now: number,
  ): Pick<Issued, 'id' | 'notBefore' | 'notAfter'>;
  /** Whether a chain that has passed `inspect` leads to an authority that clients trust. */
  isTrusted(pem: string): boolean;
}
