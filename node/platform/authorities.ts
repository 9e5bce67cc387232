import { getCACertificates, setDefaultCACertificates } from 'node:tls';

let trusted: string[] | undefined;

/**
 * Makes this thread trust the certificate authorities of the system beside Node's own, whose list ages with the package.
 * Returns them all. Reading them takes time and memory, so call it only before a TLS connection.
 */
export function trustSystem(): string[] {
  if (trusted) return trusted;
  trusted = [...new Set([...getCACertificates(), ...getCACertificates('system')])];
  setDefaultCACertificates(trusted);
  return trusted;
}
