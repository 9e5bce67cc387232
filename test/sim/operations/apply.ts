import { ClusterTarget } from '../../../node/cli/apply/cluster.ts';
import { type RunResult, runChange } from '../../../node/cli/apply/run.ts';
import type { CharterKey } from '../../../node/cluster/charter-keys.ts';
import { openChanges } from '../../../node/daemon/changes.ts';
import type { Pop } from '../../../node/daemon/pop.ts';
import { OPERATOR_CALL_MS } from '../../../node/p2p/network/operator-calls.ts';
import { ClusterLink, type OperatorLink } from '../../../node/p2p/operator/link.ts';
import { OperatorHandler } from '../../../protocol/admin/operator/handler.ts';
import { issueDelegation } from '../../../protocol/cluster/membership/delegation.ts';
import { popIdOf } from '../../../protocol/cluster/membership/pop-key.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { atMost, sleep } from '../../../protocol/core/ports/waiting.ts';
import { keyOf } from '../../property/consensus/decision/cluster.ts';
import { CLUSTER, GENESIS, OPERATOR_KEY } from '../cluster/operator.ts';
import { EPOCH_MS, lifeClock, ProcessLife } from '../world/clock.ts';
import type { Fleet, Machine } from './fleet.ts';
import { YEAR_MS } from './operator.ts';

export const CANARY_MS = 20_000;
/** Delay between the operator's machine and a PoP, ms. */
const ONE_WAY_MS = 30;

const KEY = keyOf('charter key of the simulated cluster');
const DELEGATION = { key: popIdOf(KEY), name: 'ci', expiry: EPOCH_MS + YEAR_MS };
/** Unlike the operator's key, a charter key needs no files. */
const SIGNER: CharterKey = {
  ...DELEGATION,
  key: KEY,
  cluster: CLUSTER,
  genesis: GENESIS,
  operatorKey: CLUSTER.operatorKey,
  delegation: issueDelegation(DELEGATION, GENESIS, OPERATOR_KEY),
  addresses: [],
};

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
  readonly #fleet: Fleet;
  readonly #desks = new WeakMap<Pop, OperatorHandler>();
  #runs = 0;

  constructor(fleet: Fleet) {
    this.#fleet = fleet;
  }

  /** Starts a machine that answers the calls of `apply`. */
  async start(machine: Machine): Promise<void> {
    await this.#fleet.start(machine);
    const { running, identity, world } = machine.pop;
    const operatorHandler = new OperatorHandler();
    openChanges(operatorHandler, running!, identity, world, () => undefined);
    this.#desks.set(running!, operatorHandler);
  }

  /** Starts the command. `table` must have no new origin, since PoPs would probe that over the real network. */
  run(table: Record<string, unknown>, canary: Machine): Command {
    const life = new ProcessLife();
    const clock = lifeClock(life, this.#fleet.clock, () => 0);
    const run = String(++this.#runs).padStart(16, '0');
    const change = { run, file: 'charter.toml', table, on: canary.pop.certificate.name };
    const { signal } = new AbortController();
    const ignore = () => undefined;
    const result = runChange(
      new ClusterTarget(this.#link(clock), SIGNER, change),
      {
        clock,
        dryRun: false,
        force: false,
        canaryMs: CANARY_MS,
        waitMs: 60_000,
        requests: undefined,
        signal,
      },
      { waiting: ignore, planned: ignore, trying: ignore, tried: ignore },
    );
    return { result, kill: () => life.end() };
  }

  #link(clock: Clock): OperatorLink {
    const { machines } = this.#fleet;
    return {
      pops: machines.map(({ pop, files }) => ({
        ...files.own,
        pop: pop.id,
        name: pop.certificate.name,
        addresses: [],
        routes: [],
        release: 'simulated',
        features: undefined,
        failure: undefined,
      })),
      revocations: undefined,
      members: undefined,
      call: async (to, call, request, timeoutMs = OPERATOR_CALL_MS) => {
        const machine = machines.find(({ pop }) => pop.id === to.pop)!;
        await sleep(clock, ONE_WAY_MS);
        const answer = this.#answer(machine, call.name, call.request.encode(request));
        const reply = await atMost(clock, timeoutMs, answer).finally(() => sleep(clock, ONE_WAY_MS));
        if (!reply) throw new PresageError('CLUSTER_UNREACHABLE', 'no reply');
        return call.reply.decode(reply);
      },
      callAll: ClusterLink.prototype.callAll,
      close: async () => undefined,
    };
  }

  /** Returns undefined if the PoP is down, or crashes before its reply. */
  async #answer({ pop }: Machine, name: string, request: Uint8Array): Promise<Uint8Array | undefined> {
    const { running } = pop;
    const operatorHandler = running && this.#desks.get(running);
    if (!operatorHandler) return undefined;
    const reply = await operatorHandler.answer(name, request, { delegation: DELEGATION });
    this.onAnswer(name);
    return pop.running === running ? reply : undefined;
  }
}
