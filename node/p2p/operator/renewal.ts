import { RENEW_CALL } from '../../../protocol/admin/operator/renewal.ts';
import {
  type Certificate,
  expiresByDefault,
  issueCertificate,
  renewalLeadMs,
  renews,
  validityFrom,
} from '../../../protocol/cluster/membership/certificate.ts';
import { retires } from '../../../protocol/cluster/membership/members.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import {
  type CertificateDraft,
  issuedCertificates,
  membersOf,
  type OperatorFiles,
  revocationsOf,
  saveCertificate,
} from '../../cluster/issue.ts';
import type { ClusterLink } from './link.ts';

const DAY_MS = 86_400_000;

/** The outcome of a renewal for one PoP. */
export interface Renewal {
  readonly name: string;
  readonly pop: PopId;
  /** Path of the new certificate. */
  readonly certificate: string;
  /** Unix ms. */
  readonly expiry: number;
  /** Whether the running PoP uses the certificate, and has stored it. */
  readonly delivered: boolean;
  /** Why a connection did not deliver it. */
  readonly failure: string | null;
}

/** Renews the certificates of all PoPs that are not excluded. Without a `link`, only writes the files. */
export async function renewAll(
  operator: OperatorFiles,
  link: ClusterLink | undefined,
  options: { readonly now: number; readonly days?: number; readonly out?: string | undefined },
): Promise<Renewal[]> {
  const { now, days, out } = options;
  const newest = await newestCertificates(operator, link);
  if (newest.length === 0)
    throw new PresageError('CONFIG_INVALID', `${operator.directory} contains no certificates of PoPs`);
  return Promise.all(newest.map((one) => install(operator, link, extend(operator, one, now, days), out)));
}

/**
 * Renews the certificates that are due at the PoPs of a `link`, each for as long as before. One whose expiry nobody has
 * chosen is due at once, and its successor does not expire.
 */
export async function renewDue(operator: OperatorFiles, link: ClusterLink, now: number): Promise<Renewal[]> {
  const due = link.pops.filter(
    ({ certificate }) =>
      expiresByDefault(certificate) || certificate.expiry - now < renewalLeadMs(certificate),
  );
  const newest = await newestCertificates(operator, link);
  return Promise.all(
    newest
      .filter(({ pop }) => due.some((one) => one.pop === pop))
      .map((one) => install(operator, link, extend(operator, one, now, chosenDaysOf(one)))),
  );
}

const chosenDaysOf = (certificate: Certificate): number | undefined =>
  expiresByDefault(certificate) ? undefined : (certificate.expiry - certificate.notBefore) / DAY_MS;

/** Saves a certificate, and hands it to its PoP. Throws only if the file cannot be written. */
export async function install(
  operator: OperatorFiles,
  link: ClusterLink | undefined,
  draft: CertificateDraft,
  out?: string,
): Promise<Renewal> {
  const { name, pop, expiry } = draft.certificate;
  const renewal = { name, pop, expiry, certificate: await saveCertificate(operator, draft, out) };
  if (!link) return { ...renewal, delivered: false, failure: null };
  if (!link.pops.some((one) => one.pop === pop))
    return { ...renewal, delivered: false, failure: 'no running PoP knows it' };
  return link.call({ pop }, RENEW_CALL, draft.signed).then(
    () => ({ ...renewal, delivered: true, failure: null }),
    (error: unknown) => ({ ...renewal, delivered: false, failure: coded(error).message }),
  );
}

/**
 * Returns the newest certificate for each name, sorted. The cluster may have one that the directory lacks. If a name has
 * had several keys, only the last one is renewed.
 */
async function newestCertificates(
  operator: OperatorFiles,
  link: ClusterLink | undefined,
): Promise<Certificate[]> {
  const { revoked } = link?.revocations ?? (await revocationsOf(operator));
  const members = link?.members ?? (await membersOf(operator));
  const isExcluded = (pop: PopId) => retires(members, pop) || revoked.some((one) => one.pop === pop);
  const all = [...(await issuedCertificates(operator)), ...(link?.pops ?? []).map((one) => one.certificate)];
  const byName = new Map<string, Certificate>();
  for (const certificate of all) {
    if (certificate.genesis !== operator.genesis || isExcluded(certificate.pop)) continue;
    const known = byName.get(certificate.name);
    if (!known || renews(certificate, known)) byName.set(certificate.name, certificate);
  }
  return [...byName.values()].sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
}

function extend(
  { key }: OperatorFiles,
  previous: Certificate,
  now: number,
  days: number | undefined,
): CertificateDraft {
  const certificate = { ...previous, ...validityFrom(Math.max(now, previous.notBefore + 1), days) };
  return { certificate, signed: issueCertificate(certificate, key), previous };
}
