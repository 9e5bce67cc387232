import { once } from 'node:events';
import { connect } from 'node:net';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { endpointOf } from '../../config/transfer.ts';

/** Maximum number of machines that are tracked for one key. */
const MACHINES_MAX = 8;
const CONNECT_MS = 3_000;
/** Time without a connection after which a running machine would have dialed again, real ms. */
const REDIAL_MS = 60_000;

/** One process that runs with the key of a PoP. */
export interface Machine {
  /** Fingerprint of its certificate for transfers, which every start creates. */
  readonly run: string;
  /** The multiaddrs that it announces. */
  readonly addresses: readonly string[];
}

export interface ClonesDeps extends Pick<World, 'clock' | 'log'> {
  /** Asks on each connection to a PoP which process it leads to. Returns those that reply. */
  identify(pop: PopId): Promise<readonly Machine[]>;
  /** Called when the machines of a cloned PoP change, and with none when only one is left. */
  changed(pop: PopId, machines: readonly Machine[]): void;
}

/**
 * Finds PoPs whose key is on several machines. A restart also leaves two connections, but only one of them replies. A
 * clone that falls silent may still serve clients, so it counts until its port refuses connections.
 */
export class Clones {
  readonly #deps: ClonesDeps;
  /** The machines of each cloned PoP, with the time of their last reply, monotonic ms. */
  readonly #machines = new Map<PopId, readonly (Machine & { readonly seenAt: number })[]>();
  /** The PoPs that are being checked, and whether another check must follow. */
  readonly #checking = new Map<PopId, boolean>();

  constructor(deps: ClonesDeps) {
    this.#deps = deps;
  }

  list(): PopId[] {
    return [...this.#machines.keys()];
  }

  /** Adds the machines that an earlier run has found. */
  restore(pop: PopId, machines: readonly Machine[]): void {
    const seenAt = this.#deps.clock.monotonic();
    this.#machines.set(
      pop,
      machines.map((machine) => ({ ...machine, seenAt })),
    );
  }

  forget(pop: PopId): void {
    if (this.#machines.delete(pop)) this.#deps.changed(pop, []);
  }

  /** Counts the machines of a PoP. Never rejects. */
  async check(pop: PopId): Promise<void> {
    const isRunning = this.#checking.has(pop);
    this.#checking.set(pop, isRunning);
    if (isRunning) return;
    await this.#count(pop);
    const isRepeated = this.#checking.get(pop);
    this.#checking.delete(pop);
    if (isRepeated) await this.check(pop);
  }

  async #count(pop: PopId): Promise<void> {
    const { clock, log, identify, changed } = this.#deps;
    const replied = await identify(pop);
    const seenAt = clock.monotonic();
    const found = new Map(replied.map((machine) => [machine.run, { ...machine, seenAt }]));
    const before = this.#machines.get(pop) ?? [];
    for (const silent of before.filter(({ run }) => !found.has(run))) {
      // If another machine has the same addresses, an open port says nothing about this one.
      const isHidden = [...found.values()].some(({ addresses }) => `${addresses}` === `${silent.addresses}`);
      const hasEnded = isHidden ? seenAt - silent.seenAt > REDIAL_MS : await isStopped(silent);
      if (!hasEnded) found.set(silent.run, silent);
    }
    const machines = found.size > 1 ? [...found.values()].slice(0, MACHINES_MAX) : [];
    if (machines.length > 0) this.#machines.set(pop, machines);
    else this.#machines.delete(pop);
    if (runsOf(machines) === runsOf(before)) return;
    const addresses = machines.map((machine) => machine.addresses.join(' '));
    if (machines.length > 0) log.error('several machines run with one key', { peer: pop, addresses });
    else log.info('only one machine runs with this key now', { peer: pop });
    changed(
      pop,
      machines.map((machine) => ({ run: machine.run, addresses: machine.addresses })),
    );
  }
}

const runsOf = (machines: readonly Machine[]): string => `${machines.map(({ run }) => run).sort()}`;

/** Whether the host of a machine refuses connections to its port. Some addresses of a host may be unreachable. */
async function isStopped({ addresses }: Machine): Promise<boolean> {
  const results = await Promise.all(addresses.map(tryPort));
  return results.includes('refused') && !results.includes('open');
}

async function tryPort(address: string): Promise<'open' | 'refused' | 'unknown'> {
  try {
    const socket = connect(endpointOf(address)).unref();
    await once(socket, 'connect', { signal: AbortSignal.timeout(CONNECT_MS) }).finally(() =>
      socket.destroy(),
    );
    return 'open';
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ECONNREFUSED' ? 'refused' : 'unknown';
  }
}
