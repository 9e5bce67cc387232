import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { get } from 'node:https';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { connect, type PeerCertificate } from 'node:tls';
import { until } from '../e2e/daemon.ts';
import { freePort } from '../support/ports.ts';
import { selfSigned } from '../support/self-signed.ts';

/** Pebble, the test authority of Let's Encrypt. */
export interface Pebble {
  readonly directory: string;
  /** File with the certificate of its own listener, which ACME clients must trust. */
  readonly listenerCertificate: string;
  readonly listenerKey: string;
  /** The root of the certificates that it issues, PEM. */
  readonly root: string;
  /** The table `[acme]` that names it. */
  readonly toml: string;
  /** Number of orders so far. */
  orders(): number;
  /** Number of certificates so far. */
  issued(): number;
  /** Returns `Valid` or `Revoked`. */
  statusOf(certificate: PeerCertificate): Promise<string>;
  /** Makes a handshake with the server at `url`, which must prove `name` with a certificate of this authority. */
  handshake(url: string, name: string): Promise<PeerCertificate>;
  stop(): Promise<void>;
}

/** Starts Pebble with `dns` as its only resolver. It looks for HTTP-01 challenges at `httpPort`. */
export async function startPebble(
  folder: string,
  options: {
    readonly dns: string;
    readonly httpPort?: number;
    /** Port of its directory; by default a free one. */
    readonly port?: number;
    readonly validitySeconds?: number;
    /** Share of valid nonces that it rejects, percent. */
    readonly badNonces?: number;
    /** HMAC keys by id, of which each new account needs one. */
    readonly externalAccounts?: Readonly<Record<string, string>>;
  },
): Promise<Pebble> {
  const { certificate, key } = selfSigned(folder);
  const listen = `127.0.0.1:${options.port ?? (await freePort())}`;
  const management = `127.0.0.1:${await freePort()}`;
  const config = {
    listenAddress: listen,
    managementListenAddress: management,
    certificate,
    privateKey: key,
    httpPort: options.httpPort ?? (await freePort()),
    tlsPort: await freePort(),
    certificateValidityPeriod: options.validitySeconds ?? 90 * 86_400,
    externalAccountBindingRequired: options.externalAccounts !== undefined,
    externalAccountMACKeys: options.externalAccounts,
  };
  const file = join(folder, 'pebble.json');
  writeFileSync(file, JSON.stringify({ pebble: config }));
  const child = spawn('pebble', ['-strict', '-config', file, '-dnsserver', options.dns], {
    env: {
      PATH: process.env.PATH,
      PEBBLE_VA_NOSLEEP: '1',
      PEBBLE_AUTHZREUSE: '0',
      PEBBLE_WFE_NONCEREJECT: String(options.badNonces ?? 10),
    },
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  let log = '';
  child.stdout.on('data', (chunk: Buffer) => {
    log += chunk.toString();
  });
  const ca = readFileSync(certificate);
  const read = async (url: string) => {
    const [response] = (await once(get(url, { ca }), 'response')) as [IncomingMessage];
    return text(response);
  };
  const directory = `https://${listen}/dir`;
  let root = '';
  await until('Pebble responds', async () => {
    root = await read(`https://${management}/roots/0`);
    return (await read(directory)).includes('newOrder');
  });
  return {
    directory,
    listenerCertificate: certificate,
    listenerKey: key,
    root,
    toml: `[acme]\ndirectory = "${directory}"\ncontact = "ops@example.net"\nacceptTerms = true\n`,
    orders: () => log.match(/Added order/g)?.length ?? 0,
    issued: () => log.match(/Issued certificate serial/g)?.length ?? 0,
    statusOf: async ({ serialNumber }) =>
      JSON.parse(await read(`https://${management}/cert-status-by-serial/${serialNumber}`)).Status,
    async handshake(url, name) {
      const { hostname, port } = new URL(url);
      const socket = connect({ host: hostname, port: Number(port), servername: name, ca: root });
      try {
        await once(socket, 'secureConnect', { signal: AbortSignal.timeout(20_000) });
        return socket.getPeerCertificate();
      } finally {
        socket.destroy();
      }
    },
    async stop() {
      const exited = once(child, 'exit');
      if (child.kill('SIGKILL')) await exited;
    },
  };
}

/** Returns the URL of a daemon's first TLS listener. */
export const httpsOf = ({ ready }: { readonly ready: Readonly<Record<string, string>> }): string =>
  ready.http!.split(',').find((url) => url.startsWith('https'))!;
