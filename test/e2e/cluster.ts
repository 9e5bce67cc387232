import { generateKeyPairSync } from 'node:crypto';
import { copyFileSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  createCharter,
  createFounders,
  createOperator,
  createPop,
  revoke,
} from '../../node/cluster/issue.ts';
import { popIdOf } from '../../protocol/cluster/membership/pop-key.ts';
import { freePort } from '../support/ports.ts';
import { type Daemon, startDaemon, until } from './daemon.ts';
import type { Links } from './links.ts';

export interface TestCluster {
  readonly pops: Daemon[];
  readonly names: readonly string[];
  /** Starts PoP `index` again on its data directory. */
  restart(index: number): Promise<Daemon>;
  /** Signs a new version of the charter, copies it only to PoP `index` and sends SIGHUP. */
  updateCharter(index: number, change: (toml: string) => string): Promise<void>;
  /** Revokes PoP `index` and sends SIGHUP to PoP `at`. */
  revoke(index: number, at: number): Promise<void>;
  /** Waits until all running PoPs are connected to each other. */
  meshed(): Promise<void>;
}

const PATIENT = ['--p2p-patience', '10s'];
/** Flags of the third PoP. Its main thread serves clients, as on a machine with little memory, so a cluster has both kinds. */
const SMALL_MACHINE = ['--http-threads', '1'];

/** Starts real daemons in the regions `r0`, `r1`, …, one each. The first is the bootstrap peer. */
export async function startCluster(
  directory: string,
  count: number,
  options: {
    readonly origin: string;
    readonly site?: string;
    readonly epoch?: string;
    /** Changes the first version of the charter. */
    readonly charter?: (toml: string) => string;
    readonly addresses?: readonly string[];
    /** HTTP ports for the certificates. DNS health checks use them. */
    readonly httpPorts?: readonly number[];
    /** Selects the founders; the other PoPs join later. Default: all. `false` disables agreement. */
    readonly founders?: false | ((index: number) => boolean);
    /** Number of PoPs that start now; `restart` starts a later one. Default: all. */
    readonly running?: number;
    /** Proxies between the PoPs, for tests that break links. */
    readonly links?: Links;
    /** The command that enters the network namespace of a PoP. Peers then connect to `addresses`. */
    readonly launcher?: (index: number) => readonly string[];
    /** For a test that counts origin requests, or expects a response from a peer. On a busy machine, a peer can be late. */
    readonly waitsForPeers?: boolean;
    /** Additional command-line flags of a PoP. */
    readonly flags?: (index: number) => readonly string[];
  },
): Promise<TestCluster> {
  const operator = await createOperator({ directory, name: 'test' });
  const regions = Array.from({ length: count }, (_, index) => `r${index}`);
  const distances = regions
    .map(
      (from, i) =>
        `[distances.${from}]\n${regions.map((to, j) => `${to} = ${i === j ? 5 : 40 + 10 * Math.abs(i - j)}`).join('\n')}`,
    )
    .join('\n');
  const networks = regions
    .map((region, i) => `[[networks]]\ncidr = "10.${i}.0.0/16"\nregion = "${region}"`)
    .join('\n');
  let version = 1;
  let toml = `epoch = "${options.epoch ?? '1s'}"\nhorizon = "10m"\nregions = [${regions.map((r) => `"${r}"`).join(', ')}]\n${distances}\n${networks}\n[[sites]]\nid = "main"\nhosts = ["*"]\norigin = "${options.origin}"\nzone = "cdn.test"\n${options.site ?? ''}\n`;
  toml = options.charter?.(toml) ?? toml;
  const sign = () => createCharter(operator, `version = ${version}\n${toml}`, { force: true });
  const charter = await sign();
  const names = regions.map((_, index) => `pop${index}`);
  const charterOf = (index: number) => join(directory, names[index] ?? '', 'charter.pem');
  const addressOf = (index: number) => options.addresses?.[index] ?? '127.0.0.1';
  const peerAddressOf = (index: number) => (options.launcher ? addressOf(index) : '127.0.0.1');
  const files: Awaited<ReturnType<typeof createPop>>[] = [];
  for (const [index, name] of names.entries()) {
    mkdirSync(join(directory, name));
    const fields = {
      name,
      region: regions[index] ?? 'r0',
      addressesV4: [addressOf(index)],
      ...(options.httpPorts && { http: options.httpPorts[index] ?? 0 }),
    };
    files.push(await createPop(operator, fields, { directory: join(directory, name), now: Date.now() }));
    copyFileSync(charter.path, charterOf(index));
  }
  const isFounder = (index: number) => options.founders !== false && (options.founders?.(index) ?? true);
  const certificates = files.flatMap((file, index) => (isFounder(index) ? [file.certificatePath] : []));
  const founders = certificates.length > 0 ? await createFounders(operator, certificates) : undefined;
  // The revocation list must exist at startup, so that SIGHUP can reload it.
  const revokePop = (pop: string) => revoke(operator, [pop], { now: Date.now() });
  const revocations = await revokePop(popIdOf(generateKeyPairSync('ed25519').privateKey));
  const { links } = options;
  /** The p2p port of each PoP; 0 for a new one at each start. */
  const ports: number[] = [];
  for (const index of names.keys()) ports.push(links || index === 0 ? await freePort() : 0);
  const transferPorts = await Promise.all(names.map(() => (links ? freePort() : 0)));
  const behindLinks = (of: readonly number[]) =>
    links ? Promise.all(of.map((port, index) => links.open(index, port))) : of;
  const [publicPorts, publicTransferPorts] = [await behindLinks(ports), await behindLinks(transferPorts)];
  const pids = new Map<number, number | undefined>();
  links?.setPids((index) => pids.get(index));
  const start = async (index: number) => {
    const file = files[index];
    if (!file) throw new RangeError(`no PoP ${index}`);
    const config = join(directory, `${names[index]}.toml`);
    writeFileSync(
      config,
      `[cluster]\ncertificate = "${file.certificatePath}"\nkey = "${file.keyPath}"\ncharter = "${charterOf(index)}"\nrevocations = "${revocations.path}"\n${founders && isFounder(index) ? `founders = "${founders.path}"\n` : ''}`,
    );
    const listen = `/ip4/${peerAddressOf(index)}/tcp/${ports[index] || (await freePort())}`;
    const bootstrap =
      index === 0
        ? []
        : ['--bootstrap', `/ip4/${peerAddressOf(0)}/tcp/${publicPorts[0]}/p2p/${files[0]?.pop}`];
    const announced = [publicPorts[index], `${publicTransferPorts[index]}/https`];
    const announce = links ? announced.flatMap((port) => ['--announce', `/ip4/127.0.0.1/tcp/${port}`]) : [];
    const host = addressOf(index);
    const flags = options.flags?.(index) ?? [];
    return startDaemon(
      join(directory, names[index] ?? '', 'data'),
      [
        ...['--config', config, '--listen', listen, ...bootstrap, ...announce],
        ...['--transfer', `${peerAddressOf(index)}:${transferPorts[index] || (await freePort())}`],
        ...(flags.includes('--http') ? [] : ['--http', `${host}:${await freePort()}`]),
        ...(index === 2 ? SMALL_MACHINE : []),
        ...(options.waitsForPeers ? PATIENT : []),
        ...['--dns', `${host}:0`, ...flags],
      ],
      (pid) => pids.set(index, pid),
      options.launcher?.(index),
    );
  };
  const started = await Promise.allSettled(names.slice(0, options.running).map((_, index) => start(index)));
  const pops = started.flatMap((one) => (one.status === 'fulfilled' ? [one.value] : []));
  const failed = started.find((one) => one.status === 'rejected');
  if (failed) {
    await Promise.all(pops.map((pop) => pop.stop('SIGKILL')));
    throw failed.reason;
  }
  const alive = () => pops.filter(({ process }) => process.exitCode === null && process.signalCode === null);
  return {
    pops,
    names,
    async restart(index) {
      const daemon = await start(index);
      pops[index] = daemon;
      return daemon;
    },
    async updateCharter(index, change) {
      version += 1;
      toml = change(toml);
      const { path } = await sign();
      copyFileSync(path, charterOf(index));
      pops[index]?.process.kill('SIGHUP');
    },
    async revoke(index, at) {
      await revokePop(files[index]?.pop ?? '');
      pops[at]?.process.kill('SIGHUP');
    },
    meshed: () =>
      until('every PoP is connected to every other', async () => {
        const running = alive();
        const states = await Promise.all(
          running.map((pop) => pop.rpc<{ peers: { connected: number } }>('status')),
        );
        return states.every(({ peers }) => peers.connected === running.length - 1);
      }),
  };
}

/** Returns an epoch that does not end within five minutes, because PoPs would then copy files on their own. */
export function quietEpochS(): number {
  const lengths = Array.from({ length: 250 }, (_, index) => 600 - index);
  return lengths.find((seconds) => seconds - ((Date.now() / 1000) % seconds) > 300) ?? 600;
}
