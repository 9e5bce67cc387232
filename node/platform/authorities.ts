import tls, { type SecureContext } from 'node:tls';

/** Missing in Node 23, and in Node 24 before 24.5. A named import would keep those from starting. */
const setDefault: typeof tls.setDefaultCACertificates | undefined = tls.setDefaultCACertificates;

let trusted: string[] | undefined;
let context: SecureContext | undefined;

/**
 * Makes this thread trust the certificate authorities of the system beside Node's own, whose list ages with the package.
 * Returns them all. Reading them takes time and memory, so call it only before a TLS connection.
 */
export function trustSystem(): string[] {
  if (trusted) return trusted;
  trusted = [...new Set([...tls.getCACertificates(), ...tls.getCACertificates('system')])];
  setDefault?.(trusted);
  return trusted;
}

/** Returns a context with the authorities of `trustSystem`, or `undefined` if Node's default context has them. */
export function systemContext(): SecureContext | undefined {
  const ca = trustSystem();
  if (!setDefault) context ??= tls.createSecureContext({ ca });
  return context;
}
