import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { get } from 'node:https';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../e2e/cluster.ts';
import { type Daemon, scratch, until } from '../e2e/daemon.ts';
import { startOrigin } from '../e2e/origin.ts';
import { freePort } from '../ports.ts';
import { installed } from '../programs.ts';
import { selfSigned } from '../self-signed.ts';

const run = promisify(execFile);
const root = resolve(import.meta.dirname, '../..');

/** Starts Pebble, the test CA of Let's Encrypt, with one PoP as its DNS server. */
async function startAuthority(directory: string, dns: string): Promise<{ url: string; root: string }> {
  const { certificate, key } = selfSigned(directory);
  const [listen, management] = [await freePort(), await freePort()];
  const config = {
    listenAddress: `127.0.0.1:${listen}`,
    managementListenAddress: `127.0.0.1:${management}`,
    certificate,
    privateKey: key,
    httpPort: 5002,
    tlsPort: 5001,
    ocspResponderURL: '',
    externalAccountBindingRequired: false,
  };
  const file = join(directory, 'pebble.json');
  writeFileSync(file, JSON.stringify({ pebble: config }));
  const child: ChildProcess = spawn('pebble', ['-config', file, '-dnsserver', dns], {
    env: { ...process.env, PEBBLE_VA_NOSLEEP: '1', PEBBLE_WFE_NONCEREJECT: '0' },
    stdio: 'ignore',
  });
  onTestFinished(async () => {
    const exited = once(child, 'exit');
    if (child.kill('SIGKILL')) await exited;
  });
  const ca = readFileSync(certificate);
  const url = `https://127.0.0.1:${listen}/dir`;
  await until('the authority answers', async () => {
    const request = get(url, { ca });
    const [response] = (await once(request, 'response')) as [{ statusCode: number; resume(): void }];
    response.resume();
    return response.statusCode === 200;
  });
  return { url, root: certificate };
}

describe('DNS-01', () => {
  it.runIf(installed('pebble', 'dehydrated', 'openssl'))(
    'lets an ACME client obtain a wildcard certificate when the CA queries another PoP',
    async () => {
      const origin = await startOrigin();
      onTestFinished(() => origin.close());
      const directory = scratch(onTestFinished);
      const cluster = await startCluster(directory, 2, { origin: origin.url });
      onTestFinished(async () => {
        await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
      });
      await cluster.meshed();
      const [setAt, askedAt] = cluster.pops as [Daemon, Daemon];
      const authority = await startAuthority(directory, askedAt.ready.dns ?? '');
      const config = join(directory, 'dehydrated.conf');
      writeFileSync(
        config,
        `CA="${authority.url}"\nCURL_OPTS="--cacert ${authority.root}"\nBASEDIR="${directory}/acme"\nCHALLENGETYPE=dns-01\n` +
          `HOOK="${root}/node/examples/acme/hook.sh"\nKEY_ALGO=prime256v1\n`,
      );
      await run('mkdir', ['-p', join(directory, 'acme')]);
      const env = {
        ...process.env,
        PRESAGE: `${process.execPath} ${root}/node/presage.ts`,
        PRESAGE_DATA_DIR: setAt.dataDir,
      };
      const dehydrated = (...args: string[]) => run('dehydrated', ['--config', config, ...args], { env });
      await dehydrated('--register', '--accept-terms');
      // Validating a name and its wildcard needs two TXT values under the same name.
      await dehydrated(
        '--cron',
        '--domain',
        'cdn.test',
        '--domain',
        '*.cdn.test',
        '--domain',
        'www.cdn.test',
      );
      const certs = join(directory, 'acme', 'certs', 'cdn.test');
      expect(readdirSync(certs)).toContain('cert.pem');
      const certificate = new X509Certificate(readFileSync(join(certs, 'cert.pem')));
      const names = (certificate.subjectAltName ?? '').split(', ').sort();
      expect(names).toEqual(['DNS:*.cdn.test', 'DNS:cdn.test', 'DNS:www.cdn.test']);
      expect(certificate.issuer).toMatch(/Pebble/);
    },
  );
});
