import { execFile } from 'node:child_process';
import { copyFileSync, mkdirSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { stringify } from 'smol-toml';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { type Daemon, http, startDaemon } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';

export const CHECKOUT = resolve(import.meta.dirname, '../../..');
export const HOST = 'www.cdn.test';

export interface Pop {
  readonly name: string;
  readonly address: string;
  readonly directory: string;
  daemon: Daemon;
}

/** Runs a command of the release in `root`. */
export function run(
  root: string,
  args: readonly string[],
): Promise<{ code: number; out: string; err: string }> {
  return new Promise((settle) => {
    execFile(process.execPath, [join(root, 'node/presage.ts'), ...args], (error, out, err) =>
      settle({ code: error ? Number(error.code ?? 1) : 0, out, err }),
    );
  });
}

export const statusOf = ({ daemon }: Pop) => daemon.rpc<Result<'status'>>('status');

/** Real PoPs on 127.0.0.11 and up, each in a region of its own. Clients are in the region of the last one. */
export class Cluster {
  readonly pops: Pop[] = [];
  readonly operator: string;
  readonly #directory: string;
  readonly #origin: string;
  readonly #names: readonly string[];
  readonly ports = { http: 0, dns: 0, p2p: 0, transfer: 0 };

  constructor(directory: string, origin: string, count: number) {
    this.#directory = directory;
    this.#origin = origin;
    this.#names = Array.from({ length: count }, (_, index) => `pop${index + 1}`);
    this.operator = join(directory, 'operator');
  }

  /** Creates all keys and documents with the release in `root`. */
  async found(root: string): Promise<void> {
    for (const name of ['http', 'dns', 'p2p', 'transfer'] as const)
      this.ports[name] = await freePort('127.0.0.11');
    mkdirSync(this.operator);
    await this.#keys(root, 'cluster', '--name', 'upgrade');
    await Promise.all(
      this.#names.map((name, index) =>
        this.#keys(root, 'pop', '--name', name, '--region', name, '--address', `127.0.0.${11 + index}`),
      ),
    );
    await Promise.all([this.#keys(root, 'founders'), this.sign(root, 1)]);
  }

  /** Signs a charter with more keys for its site. Returns the JSON output of the command. */
  async sign(root: string, version: number, site: object = {}): Promise<string> {
    const file = join(this.operator, 'charter.toml');
    const sites = [{ id: 'www', hosts: [HOST], origin: this.#origin, zone: 'cdn.test', ...site }];
    const regions = [...this.#names];
    writeFileSync(file, stringify({ version, epoch: '2s', regions, defaultRegion: regions.at(-1), sites }));
    return this.#keys(root, 'charter', file, '--json');
  }

  installCharter({ directory }: Pick<Pop, 'directory'>): void {
    copyFileSync(join(this.operator, 'charter.pem'), join(directory, 'charter.pem'));
  }

  /** Starts each PoP with the release at the same position in `roots`. */
  async start(roots: readonly string[], { flags = (_pop: number): string[] => [] } = {}): Promise<void> {
    const started = this.#names.map(async (name, index) => {
      const address = `127.0.0.${11 + index}`;
      const directory = join(this.#directory, name);
      const root = roots[index]!;
      const { http: port, dns, p2p, transfer } = this.ports;
      mkdirSync(directory);
      this.installCharter({ directory });
      const config = {
        dataDir: join(directory, 'data'),
        http: { listen: `${address}:${port}` },
        dns: { listen: `${address}:${dns}` },
        p2p: {
          listen: [`/ip4/${address}/tcp/${p2p}`],
          bootstrap: this.#names.map((_, other) => `/ip4/127.0.0.${11 + other}/tcp/${p2p}`),
          transfer: `${address}:${transfer}`,
        },
        cluster: {
          key: join(this.operator, `${name}.key`),
          certificate: join(this.operator, `${name}.pem`),
          founders: join(this.operator, 'founders.pem'),
          charter: join(directory, 'charter.pem'),
        },
      };
      writeFileSync(join(directory, 'presage.toml'), stringify(config));
      return {
        name,
        address,
        directory,
        daemon: await this.launch(root, { address, directory }, flags(index)),
      };
    });
    this.pops.push(...(await Promise.all(started)));
  }

  /** Starts a daemon with default settings, apart from those in its file. */
  launch(
    root: string,
    { address, directory }: Pick<Pop, 'address' | 'directory'>,
    more: readonly string[] = [],
  ): Promise<Daemon> {
    const flags = ['--config', join(directory, 'presage.toml'), '--http', `${address}:${this.ports.http}`];
    return startDaemon(join(directory, 'data'), [...flags, ...more], undefined, ['env', '-i', '-C', root]);
  }

  get(pop: Pop, path: string, headers: Record<string, string> = {}) {
    return http({
      url: `http://${pop.address}:${this.ports.http}${path}`,
      headers: { ...headers, host: HOST },
    });
  }

  async stop(): Promise<void> {
    await Promise.all(this.pops.map(({ daemon }) => daemon.stop()));
  }

  async #keys(root: string, ...args: string[]): Promise<string> {
    const { code, out, err } = await run(root, ['keys', ...args, '--dir', this.operator]);
    if (code !== 0) throw new Error(`presage keys ${args[0]} exited with ${code}: ${err}`);
    return out;
  }
}
