import { createPrivateKey, hash, X509Certificate } from 'node:crypto';
import { createSecureContext } from 'node:tls';
import {
  CLOCK_TOLERANCE_MS,
  type Issued,
  type SiteCertificate,
} from '../../../protocol/certificates/certificate.ts';
import { covers } from '../../../protocol/cluster/charter/acme.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import { trustSystem } from '../../platform/authorities.ts';
import { contextOptions, namesOf } from './certificates.ts';

const parseChain = (pem: string): X509Certificate[] =>
  (pem.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? []).map(
    (one) => new X509Certificate(one),
  );

const isSignedBy = (certificate: X509Certificate, issuer: X509Certificate): boolean =>
  issuer.ca && certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey);

/**
 * Checks that a chain is unbroken, is valid now, has the names and belongs to the key. Returns what the certificate
 * states about itself. Throws `ACME_CERTIFICATE`, with `data.isEarly` if it will be valid later.
 */
export function inspectChain(
  pair: Pick<SiteCertificate, 'certificate' | 'key' | 'names'>,
  now: number,
): Pick<Issued, 'id' | 'notBefore' | 'notAfter'> {
  let isEarly = false;
  try {
    const chain = parseChain(pair.certificate);
    const [leaf] = chain;
    if (!leaf) throw new Error('the chain is empty');
    if (!chain.slice(1).every((issuer, at) => isSignedBy(chain[at] as X509Certificate, issuer)))
      throw new Error('the chain is broken');
    if (!leaf.checkPrivateKey(createPrivateKey(pair.key))) throw new Error('it belongs to another key');
    const certified = namesOf(pair.certificate);
    const missing = pair.names.find((name) => !covers(certified, name));
    if (missing !== undefined) throw new Error(`it lacks the name ${missing}`);
    const [notBefore, notAfter] = [leaf.validFromDate.getTime(), leaf.validToDate.getTime()];
    isEarly = notBefore > now + CLOCK_TOLERANCE_MS;
    if (!(notBefore >= 0 && !isEarly && notAfter > now))
      throw new Error(`it is valid from ${leaf.validFrom} to ${leaf.validTo}`);
    // Create a context as a test, or a bad pair would throw only in the handshake of a client.
    createSecureContext(contextOptions(pair));
    return { id: hash('sha256', leaf.raw), notBefore, notAfter };
  } catch (error) {
    throw new PresageError(
      'ACME_CERTIFICATE',
      `the certificate is unusable, because ${coded(error).message}`,
      { isEarly },
    );
  }
}

let roots: readonly X509Certificate[] | undefined;

/** Whether a chain that has passed `inspectChain` leads to an authority that Node or the system trusts. */
export function isTrusted(pem: string): boolean {
  roots ??= trustSystem().map((root) => new X509Certificate(root));
  const chain = parseChain(pem);
  return roots.some((root) => chain.some((certificate) => isSignedBy(certificate, root)));
}
