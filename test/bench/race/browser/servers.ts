import { execFileSync, spawn } from 'node:child_process';
import { createHash, X509Certificate } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { until } from '../../../e2e/daemon.ts';
import { nginxConfig } from '../contenders/nginx.ts';
import { SCRATCH } from '../isolation.ts';
import type { Network } from '../network/network.ts';

export const DOMAIN = 'pages.test';
export const CERTIFICATE = join(SCRATCH, 'tls.pem');
export const KEY = join(SCRATCH, 'tls.key');
export const NGINX_TLS = `ssl_certificate ${CERTIFICATE}; ssl_certificate_key ${KEY}; ssl_protocols TLSv1.2 TLSv1.3;`;
export const TEXT_TYPES =
  'text/css application/javascript application/json image/svg+xml image/x-icon text/plain';

/** Writes the certificate of all servers, and returns the hash of its key, by which Chromium trusts it. */
export function createCertificate(): string {
  const request = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pages -addext subjectAltName=DNS:*.${DOMAIN}`;
  execFileSync('openssl', [...request.split(' '), '-keyout', KEY, '-out', CERTIFICATE], { stdio: 'pipe' });
  const { publicKey } = new X509Certificate(readFileSync(CERTIFICATE));
  return createHash('sha256')
    .update(publicKey.export({ type: 'spki', format: 'der' }))
    .digest('base64');
}

/** Starts nginx at a site, with directives for its `http` block and for its main context. */
export async function runNginx(network: Network, site: number, http: string, main = ''): Promise<void> {
  const home = join(SCRATCH, `nginx.${site}`);
  mkdirSync(home);
  writeFileSync(join(home, 'nginx.conf'), main + nginxConfig(http));
  network.at(site, () =>
    spawn('nginx', ['-p', home, '-c', 'nginx.conf', '-e', 'stderr'], { stdio: 'inherit' }),
  );
  await until('nginx listens', async () => existsSync(join(home, 'pid')));
}
