import { PresageError } from '../../core/errors.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { optional, record } from '../../core/wire/fields.ts';
import { converted, same } from '../../core/wire/packing.ts';
import { rows, text } from '../../core/wire/schemas.ts';
import type { Acme, Charter, Site } from './charter.ts';

export const LETS_ENCRYPT = 'https://acme-v02.api.letsencrypt.org/directory';
/** Maximum number of names in a certificate, as at Let's Encrypt. */
export const NAMES_MAX = 100;

/** A host name or a wildcard. The last label starts with a letter, which excludes IP addresses. */
const NAME = /^(\*\.)?([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z]([a-z0-9-]{0,61}[a-z0-9])?$/;

export const directoryUrl = text(2048, 1);
export const nameList = rows(text(253, 1), NAMES_MAX);

export const ACME = messageCodec(
  'acme',
  converted(
    record({ directory: directoryUrl, contact: optional(text(254, 1)) }),
    ({ directory, contact }): Acme => ({ directory, ...(contact && { contact }) }),
    same,
  ),
);

/** Returns the names in the automatic certificate of a site, sorted. */
export const certifiedNames = ({ hosts, certificateNames = [] }: Site): string[] =>
  [...new Set([...hosts.filter((host) => host !== '*'), ...certificateNames])].sort();

/** Returns the wildcard that matches a name, or the name itself if it has only one label. */
export const wildcardOf = (name: string): string => name.replace(/^[^.]*\./, '*.');

/** Whether a certificate with these names is valid for `name`. */
export const covers = (names: readonly string[], name: string): boolean =>
  names.includes(name) || names.includes(wildcardOf(name));

/** Returns the names for an order. Let's Encrypt refuses a host beside a wildcard that covers it. */
export const orderedNames = (names: readonly string[]): string[] =>
  names.filter((name) => name === wildcardOf(name) || !names.includes(wildcardOf(name)));

/** Throws `CHARTER_INVALID` if no certificate authority could issue what the sites ask for. */
export function checkCertificates({ acme, sites }: Charter): void {
  if (acme && URL.parse(acme.directory)?.protocol !== 'https:')
    throw new PresageError('CHARTER_INVALID', `acme.directory: ${acme.directory} is not an https URL`);
  for (const site of sites) {
    const problem = problemOf(site, acme);
    if (problem) throw new PresageError('CHARTER_INVALID', `site ${site.id}: ${problem}`);
  }
}

function problemOf(site: Site, acme: Acme | undefined): string | undefined {
  if (!site.certificate)
    return site.certificateNames?.length ? 'certificateNames needs certificate = "auto"' : undefined;
  if (!acme) return 'certificate = "auto" needs the table [acme] with acceptTerms = true';
  const names = certifiedNames(site);
  if (names.length === 0) return 'certificate = "auto" needs a host name in hosts or certificateNames';
  if (names.length > NAMES_MAX)
    return `a certificate can have ${NAMES_MAX} names, but the site has ${names.length}; split the site`;
  const invalid = names.find((name) => !NAME.test(name));
  return (
    invalid && `a certificate cannot name ${invalid}; use a domain name in lower case, without underscores`
  );
}
