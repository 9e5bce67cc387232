import { execFileSync } from 'node:child_process';
import { join } from 'node:path';

/** Creates a certificate for localhost and `names` that clients can verify. Returns the paths of the PEM files. Needs openssl. */
export function selfSigned(
  directory: string,
  names: readonly string[] = [],
): { certificate: string; key: string } {
  const [certificate, key] = [join(directory, 'fullchain.pem'), join(directory, 'privkey.pem')];
  const args = [
    ...['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-days', '2'],
    ...['-keyout', key, '-out', certificate, '-subj', '/CN=localhost'],
    ...['-addext', `subjectAltName=DNS:${['localhost', ...names].join(',DNS:')},IP:127.0.0.1,IP:::1`],
  ];
  execFileSync('openssl', args, { stdio: 'ignore' });
  return { certificate, key };
}
