import { type ChildProcess, execFileSync, fork } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Daemon, scratch, startDaemon } from '../../e2e/daemon.ts';
import { ONE } from '../../integration/http/certificates.ts';
import { cpuSeconds } from '../processes.ts';
import { rounded } from '../statistics.ts';
import { HOST } from './attacker.ts';
import { Visitors } from './visitors.ts';

const statusOf = (pid: number | undefined, field: string): string =>
  new RegExp(`^${field}:\\s+(\\S+)`, 'm').exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1] ?? '';
const ALL_CORES = statusOf(process.pid, 'Cpus_allowed_list');
const LAST_CORE = ALL_CORES.replace(/.*\D/, '');

/** A daemon with default limits, its origin and its ordinary clients. */
export class Stage {
  readonly origin: ChildProcess;
  readonly #daemon: Daemon;
  readonly #visitors: Visitors;

  private constructor(daemon: Daemon, origin: ChildProcess) {
    this.origin = origin;
    this.#daemon = daemon;
    this.#visitors = new Visitors(daemon.ready.http ?? '');
  }

  static async open(scheme: string, memoryMiB: number): Promise<Stage> {
    // Real clients and origins have their own machines. Here they share one core, and leave the others to the daemon.
    execFileSync('taskset', ['-apc', LAST_CORE, String(process.pid)]);
    const directory = scratch((remove) => process.on('exit', remove));
    const origin = fork(join(import.meta.dirname, 'origin.ts'), [scheme]);
    const [port] = await once(origin, 'message');
    const flags = ['--origin', `http://127.0.0.1:${port}`, '--dns', '127.0.0.1:0', '--dns-zones', HOST];
    flags.push('--memory-total', `${memoryMiB}MiB`, '--storage-budget', '2GiB');
    for (const part of scheme === 'https' ? (['certificate', 'key'] as const) : []) {
      writeFileSync(join(directory, part), ONE[part]);
      flags.push(`--http-tls-${part}`, join(directory, part));
    }
    const launcher = ['taskset', '-c', ALL_CORES];
    return new Stage(await startDaemon(join(directory, 'data'), flags, undefined, launcher), origin);
  }

  /** Starts the process for an attack, which begins with the first message to it. */
  async attacker(name: string): Promise<ChildProcess> {
    const { http, dns } = this.#daemon.ready;
    const ports = [http, dns].map((address) => address?.split(':').at(-1) ?? '');
    const attacker = fork(join(import.meta.dirname, 'attacks.ts'), [name, ...ports]);
    await once(attacker, 'message');
    return attacker;
  }

  /** Returns the experience of ordinary clients, and the processor use of the daemon. */
  async visit(ms: number) {
    const { pid } = this.#daemon.process;
    const before = await cpuSeconds(pid);
    const experience = await this.#visitors.visit(ms);
    return { ...experience, cores: rounded((1000 * ((await cpuSeconds(pid)) - before)) / ms, 2) };
  }

  /** Returns the highest resident memory since the last call, as the kernel has recorded it. */
  takePeakMiB(): number {
    const { pid } = this.#daemon.process;
    const peakKiB = Number(statusOf(pid, 'VmHWM'));
    writeFileSync(`/proc/${pid}/clear_refs`, '5');
    return Math.ceil(peakKiB / 1024);
  }

  async rejections(): Promise<Map<string, number>> {
    const { limits } = await this.#daemon.rpc<{ limits: { name: string; rejected: number }[] }>('status');
    return new Map(limits.map(({ name, rejected }) => [name, rejected]));
  }

  async close(): Promise<void> {
    await this.#visitors.close();
    await this.#daemon.stop('SIGKILL');
    this.origin.kill();
  }
}
