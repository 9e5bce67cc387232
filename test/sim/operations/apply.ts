import { type ClusterChange, ClusterTarget } from '../../../node/cli/apply/cluster.ts';
import { type RunResult, runChange } from '../../../node/cli/apply/run.ts';
import type { CharterKey } from '../../../node/cluster/charter-keys.ts';
import { openChanges } from '../../../node/daemon/changes.ts';
import { openHistory } from '../../../node/daemon/history.ts';
import { answerOperator } from '../../../node/daemon/operator-calls.ts';
import type { Pop } from '../../../node/daemon/pop.ts';
import { OrderServer } from '../../../node/p2p/network/order-server.ts';
import { ClusterLink, type OperatorTransport } from '../../../node/p2p/operator/link.ts';
import { OperatorHandler } from '../../../protocol/admin/operator/handler.ts';
import { type Order, OrderVerifier } from '../../../protocol/admin/operator/orders.ts';
import { WITH_RECEIPT } from '../../../protocol/admin/operator/receipts.ts';
import { issueDelegation } from '../../../protocol/cluster/membership/delegation.ts';
import { popIdOf } from '../../../protocol/cluster/membership/pop-key.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { atMost, sleep } from '../../../protocol/core/ports/waiting.ts';
import { keyOf } from '../../property/consensus/decision/cluster.ts';
import { CLUSTER, GENESIS, OPERATOR_KEY } from '../cluster/operator.ts';
import { EPOCH_MS, lifeClock, ProcessLife } from '../world/clock.ts';
import type { Fleet, Machine } from './fleet.ts';
import { YEAR_MS } from './operator.ts';

export const CANARY_MS = 20_000;
/** Half the time of a call to a distant PoP, with the handshakes of its connection. */
const FAR_MS = 1_500;
/** Delay between the operator's machine and a PoP, ms. */
const ONE_WAY_MS = 30;

/** Unlike the operator's key, a charter key needs no files. */
export function charterKey(name: string, expiry = EPOCH_MS + YEAR_MS): CharterKey {
  const key = keyOf(`charter key ${name}`);
  const delegation = issueDelegation({ key: popIdOf(key), name, expiry }, GENESIS, OPERATOR_KEY);
  return {
    name,
    expiry,
    key,
    cluster: CLUSTER,
    genesis: GENESIS,
    operatorKey: CLUSTER.operatorKey,
    delegation,
    addresses: [],
  };
}

export interface RunOptions {
  /** A PoP that is reached sooner through another one than directly. */
  readonly far?: Machine;
  readonly signer?: CharterKey;
  readonly force?: boolean;
  /** Whether the operator's machine can dial a PoP now. By default it can dial all. */
  reaches?(machine: Machine): boolean;
}

/** Returns the `OUTCOME` that a PoP sends for an order. `obey` does what a correct PoP would. */
export type Conduct = (order: Order, obey: () => Promise<Uint8Array>) => Promise<Uint8Array>;

const addressOf = ({ pop }: Machine): string => `/ip4/10.9.0.${pop.index}/tcp/7400`;

export interface Command {
  /** Never settles after `kill`. */
  readonly result: Promise<RunResult>;
  /** Ends the command without a word to the PoPs. */
  kill(): void;
}

/** Runs both sides of `presage apply` on virtual time. Only the transport of the operator's calls is replaced. */
export class SimulatedApply {
  /** Called when a PoP has answered a call, before the reply leaves it. */
  onAnswer: (call: string) => void = () => undefined;
  /** The PoPs that lie to the operator. */
  readonly liars = new Map<Machine, Conduct>();
  readonly #fleet: Fleet;
  readonly #servers = new WeakMap<Pop, OrderServer>();
  #runs = 0;

  constructor(fleet: Fleet) {
    this.#fleet = fleet;
  }

  /** Starts a machine that answers the calls of `apply`. */
  async start(machine: Machine): Promise<void> {
    await this.#fleet.start(machine);
    const { running, identity, world } = machine.pop;
    const operatorHandler = new OperatorHandler();
    const pop = running!;
    answerOperator(operatorHandler, pop, identity);
    const charterHistory = openHistory(operatorHandler, pop, identity, world);
    openChanges(operatorHandler, { ...pop, charterHistory }, identity, world, () => undefined);
    const isRevoked = (key: PopId) => pop.operator.revocations.has(key);
    const own = { ...identity.membership!, self: identity.self, isRevoked };
    this.#servers.set(pop, new OrderServer(own, { ...world, operatorHandler, streams: pop.streams }));
  }

  /**
   * Starts the command; without a `canary`, with `--now`. `table` must have no new origin, since PoPs would probe that
   * over the real network.
   */
  run(table: Record<string, unknown>, canary?: Machine, options: RunOptions = {}): Command {
    const { signer = charterKey('ci'), force = false } = options;
    const life = new ProcessLife();
    const run = String(++this.#runs).padStart(16, '0');
    const change: ClusterChange = {
      run,
      source: { file: 'charter.toml', table },
      force,
      on: canary?.pop.certificate.name,
    };
    const { signal } = new AbortController();
    const ignore = () => undefined;
    const result = this.connect(options, life).then((link) =>
      runChange(
        new ClusterTarget(link, signer, change),
        {
          clock: link.clock,
          dryRun: false,
          force,
          canaryMs: canary && CANARY_MS,
          wantsCanary: true,
          isUrgent: !canary,
          waitMs: 60_000,
          requests: undefined,
          signal,
        },
        { waiting: ignore, planned: ignore, trying: ignore, tried: ignore },
      ),
    );
    // Tests look at the result only after time has passed.
    result.catch(ignore);
    return { result, kill: () => life.end() };
  }

  connect(
    { signer = charterKey('ci'), reaches = () => true, far }: RunOptions = {},
    life = new ProcessLife(),
  ): Promise<ClusterLink> {
    const { machines } = this.#fleet;
    const clock = lifeClock(life, this.#fleet.clock, () => 0);
    const send: OperatorTransport['send'] = async (address, frames, timeoutMs) => {
      const machine = machines.find((one) => address.startsWith(addressOf(one)))!;
      // A liar is always the first to reply.
      const travel = () => sleep(clock, this.liars.has(machine) ? 1 : machine === far ? FAR_MS : ONE_WAY_MS);
      await travel();
      const reply =
        reaches(machine) &&
        (await atMost(clock, timeoutMs, this.#answer(machine, popIdOf(signer.key), ...frames)));
      await travel();
      if (!reply || !reaches(machine)) throw new PresageError('CLUSTER_UNREACHABLE', 'no reply');
      return { reply, from: machine.pop.id };
    };
    return ClusterLink.connect(
      { clock, send, close: async () => undefined },
      signer,
      machines.map(addressOf),
      signer.known,
    );
  }

  /** Returns undefined if the PoP is down, or crashes before its reply. */
  async #answer(
    machine: Machine,
    from: PopId,
    credential: Uint8Array,
    signed: Uint8Array,
  ): Promise<Uint8Array | undefined> {
    const { running, id } = machine.pop;
    const server = running && this.#servers.get(running);
    if (!server) return undefined;
    const reader = new OrderVerifier({ ...CLUSTER, genesis: GENESIS, self: id, isRevoked: () => false });
    const order = reader.open(signed, reader.admit(credential, from, 0));
    const name = order.name.replace(WITH_RECEIPT, '');
    const obey = () => server.answer(credential, signed, from);
    const reply = await (this.liars.get(machine)?.({ ...order, name }, obey) ?? obey());
    this.onAnswer(name);
    return machine.pop.running === running ? reply : undefined;
  }
}
