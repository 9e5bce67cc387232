import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';

/** Whether this process may create namespaces. It takes root, util-linux and iproute2. */
export const canCreateMachines = (): boolean =>
  spawnSync('unshare', [
    '--net',
    '--pid',
    '--fork',
    '--mount-proc',
    'ip',
    'link',
    'add',
    'lan',
    'type',
    'bridge',
  ]).status === 0;

export interface Job {
  readonly output: { stdout: string; stderr: string };
  readonly exited: Promise<number | null>;
}

/** Machines on one /24 network, each with its own network, mounts and processes. Nothing changes outside of them. */
export class Machines {
  readonly #holders = new Map<string, ChildProcess>();

  /** Creates a machine for each name and address. */
  static async create(addresses: Readonly<Record<string, string>>): Promise<Machines> {
    const machines = new Machines();
    const hub = await machines.#add('switch');
    machines.setUp('switch', 'ip link add lan type bridge; ip link set lan up');
    for (const [index, [name, address]] of Object.entries(addresses).entries()) {
      const pid = await machines.#add(name);
      const cable = `ip link add port${index} up master lan type veth peer name eth0 netns ${pid}`;
      execFileSync('nsenter', [`--target=${hub}`, '--net', ...cable.split(' ')]);
      machines.setUp(name, `ip link set lo up; ip address add ${address}/24 dev eth0; ip link set eth0 up`);
    }
    return machines;
  }

  /** Puts a machine behind the machine `router`, which translates between its own address and a private one. */
  async addBehindNat(name: string, router: string): Promise<void> {
    const pid = await this.#add(name);
    const cable = `ip link add inside up type veth peer name eth0 netns ${pid}`;
    execFileSync('nsenter', [`--target=${this.#holders.get(router)?.pid}`, '--net', ...cable.split(' ')]);
    const rules = `table ip nat {
      chain in { type nat hook prerouting priority dstnat; iifname eth0 dnat to 10.0.0.2; }
      chain out { type nat hook postrouting priority srcnat; oifname eth0 masquerade; }
    }`;
    this.setUp(
      router,
      `ip address add 10.0.0.1/24 dev inside; echo 1 > /proc/sys/net/ipv4/ip_forward; nft '${rules}'`,
    );
    this.setUp(name, 'ip link set lo up; ip address add 10.0.0.2/24 dev eth0; ip link set eth0 up');
    this.setUp(name, 'ip route add default via 10.0.0.1');
  }

  /** Runs a shell script on a machine. Throws if it fails. */
  setUp(name: string, script: string): void {
    execFileSync('nsenter', [...this.#enter(name), 'sh', '-ec', script]);
  }

  /** Starts a program on a machine. */
  start(
    name: string,
    command: readonly string[],
    { cwd, env }: { cwd: string; env: NodeJS.ProcessEnv },
  ): Job {
    const child = spawn('nsenter', [...this.#enter(name), 'env', '--chdir', cwd, ...command], {
      env,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    const output = { stdout: '', stderr: '' };
    for (const stream of ['stdout', 'stderr'] as const) {
      child[stream].on('data', (chunk) => {
        output[stream] += chunk;
      });
    }
    return { output, exited: once(child, 'close').then(([code]) => code) };
  }

  /** Ends all processes on all machines. */
  async close(): Promise<void> {
    await Promise.all(
      [...this.#holders.values()].map((holder) => holder.stdin?.end() && once(holder, 'close')),
    );
  }

  async #add(name: string): Promise<number | undefined> {
    // `cat` is the first process of the machine. It exits with this process, and the kernel then kills the others.
    const holder = spawn('unshare', [
      '--net',
      '--pid',
      '--fork',
      '--mount-proc',
      'sh',
      '-c',
      'echo; exec cat',
    ]);
    await once(holder.stdout, 'data');
    this.#holders.set(name, holder);
    return holder.pid;
  }

  #enter(name: string): string[] {
    const pid = this.#holders.get(name)?.pid;
    return [`--target=${pid}`, '--net', '--mount', `--pid=/proc/${pid}/ns/pid_for_children`];
  }
}
