import { hash } from 'node:crypto';
import { certifiedNames, orderedNames } from '../cluster/charter/acme.ts';
import { type Acme, type Charter, siteAllows } from '../cluster/charter/charter.ts';
import type { PopId, SiteId } from '../core/ids.ts';

/** Maximum difference between the clocks of a PoP and the certificate authority, ms. */
export const CLOCK_TOLERANCE_MS = 5 * 60_000;

/** The PoPs that may have received a private key. */
export interface CertificateAudience {
  /** Names of PoPs, or `*`: all lists `allow` that the site has had since the key was created. */
  readonly allow: readonly string[];
  /** Version of the charter that last added to `allow`. */
  readonly charter: number;
  /** Number of PoPs that had been revoked when the key was created. */
  readonly revocations: number;
}

/** The certificate that the charter asks for. */
export interface Wanted {
  readonly site: SiteId;
  readonly acme: Acme;
  readonly names: readonly string[];
  readonly subject: string;
  /** The audience of a key that is created now. */
  readonly audience: CertificateAudience;
}

/** What PoPs compare to find the best certificate of a site. Times are Unix ms. */
export interface Issued {
  /** SHA-256 of the certificate, 64 hex digits. */
  readonly id: string;
  /** See `subjectOf`. */
  readonly subject: string;
  readonly notBefore: number;
  readonly notAfter: number;
  readonly orderedAt: number;
}

/** An automatic certificate with its private key. Never log one, or return one from an RPC. */
export interface SiteCertificate extends Issued {
  /** The chain, PEM. */
  readonly certificate: string;
  /** PEM. */
  readonly key: string;
  readonly names: readonly string[];
  readonly directory: string;
  readonly orderedBy: PopId;
  readonly audience: CertificateAudience;
}

/** An order for which the authority may have issued a certificate. It contains the private key. */
export interface OpenOrder extends Pick<SiteCertificate, 'key' | 'names' | 'directory' | 'orderedAt'> {
  readonly url: string;
  /** The certificate request, base64url. */
  readonly csr: string;
}

/** Whether a new order would ask the same authority for the same names. A host below a wildcard changes nothing. */
export const isAsWanted = (
  { directory, names }: Pick<SiteCertificate, 'directory' | 'names'>,
  wanted: Wanted,
): boolean =>
  directory === wanted.acme.directory && String(orderedNames(names)) === String(orderedNames(wanted.names));

/** Returns a hash of what was ordered from whom. */
export const subjectOf = (directory: string, names: readonly string[]): string =>
  hash('sha256', JSON.stringify([directory, names]));

/** Returns the certificates that the PoP `name` must have. */
export function wantedBy(name: string, charter: Charter, revocations: number): Map<SiteId, Wanted> {
  const { acme, sites, version } = charter;
  const wanted = new Map<SiteId, Wanted>();
  for (const site of sites) {
    if (!acme || !site.certificate || !siteAllows(site, name)) continue;
    const names = certifiedNames(site);
    const audience = { allow: site.allow, charter: version, revocations };
    wanted.set(site.id, { site: site.id, acme, names, subject: subjectOf(acme.directory, names), audience });
  }
  return wanted;
}

export const includes = ({ allow }: CertificateAudience, name: string): boolean =>
  allow.includes('*') || allow.includes(name);

const isWithin = (inner: CertificateAudience, outer: CertificateAudience): boolean =>
  inner.allow.every((name) => includes(outer, name));

/** Adds the PoPs that the site allows now. Returns the same object if there are no new ones. */
export function widened(held: SiteCertificate, { audience: now }: Wanted): SiteCertificate {
  if (isWithin(now, held.audience)) return held;
  const allow = [...new Set([...held.audience.allow, ...now.allow])];
  return { ...held, audience: { ...held.audience, allow, charter: now.charter } };
}

/**
 * Whether a PoP that has since been revoked or has left `allow` may have the key. Every revocation counts, because the
 * list has ids, and the name of a revoked PoP may no longer be known.
 */
export const isExposed = ({ audience }: SiteCertificate, { audience: now }: Wanted): boolean =>
  audience.revocations < now.revocations || !isWithin(audience, now);

/**
 * Whether the key was created under a charter or a revocation that this PoP does not know yet. It must not take the key
 * then, because it could pass it on to a PoP that has just been excluded.
 */
export const isAhead = ({ audience }: SiteCertificate, { audience: now }: Wanted): boolean =>
  audience.charter > now.charter || audience.revocations > now.revocations;

/** Whether to replace `own` by `offered`. All PoPs prefer the same certificate, whatever the order of the offers. */
export function isBetter(
  offered: Issued,
  own: Issued | undefined,
  { subject }: Wanted,
  now: number,
): boolean {
  if (offered.notAfter <= now) return false;
  if (!own || own.notAfter <= now) return true;
  const lead =
    Number(offered.subject === subject) - Number(own.subject === subject) ||
    offered.notBefore - own.notBefore ||
    offered.orderedAt - own.orderedAt;
  return lead === 0 ? offered.id > own.id : lead > 0;
}
