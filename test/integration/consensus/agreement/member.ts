import type { KeyObject } from 'node:crypto';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { type ConsensusActorMessage, createConsensus } from '../../../../actors/consensus/consensus.ts';
import type { ActorRef } from '../../../../actors/kernel/actor.ts';
import { ActorSystem } from '../../../../actors/kernel/system.ts';
import { systemClock } from '../../../../node/platform/clock.ts';
import { openLevel } from '../../../../node/storage/level.ts';
import { inspectCertificate } from '../../../../protocol/cluster/membership/certificate.ts';
import { popIdOf } from '../../../../protocol/cluster/membership/pop-key.ts';
import type { LocalForecast } from '../../../../protocol/consensus/decision/application.ts';
import type { Decision } from '../../../../protocol/consensus/decision/decision.ts';
import { type ConsensusSetup, Participant } from '../../../../protocol/consensus/decision/participant.ts';
import type { DecidedState } from '../../../../protocol/consensus/decision/state.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import type { Database } from '../../../../protocol/core/ports/database.ts';
import { MAILBOX } from '../../../support/mailbox.ts';
import {
  certify,
  type Operator,
  startPop,
  systemRandom,
  type TestPop,
  testLog,
} from '../../p2p/network/cluster.ts';

export interface MemberOptions {
  readonly operator: Operator;
  readonly key: KeyObject;
  /** Parent directory of the members' databases. */
  readonly directory: string;
  readonly epochMs: number;
  /** Returns this PoP's forecast. */
  readonly view: (state: DecidedState) => LocalForecast | undefined;
  /** Called when a height is decided and durable. */
  readonly heard?: (decision: Decision) => void;
}

/** Converts a signed certificate to an entry of the founders list. */
export function founderOf(operator: Operator, signed: Uint8Array): ConsensusSetup['founders'][number] {
  return { certificate: inspectCertificate(signed, operator.cluster.operatorKey, operator.genesis), signed };
}

/** A member with real network, signatures, disk and actor. */
export class Member {
  readonly decided: Decision[] = [];
  readonly self: PopId;
  readonly signed: Uint8Array;
  readonly #options: MemberOptions;
  #network: TestPop | undefined;
  #database: Database | undefined;
  #system: ActorSystem | undefined;
  #agreement: ActorRef<ConsensusActorMessage> | undefined;

  /** `signed` is its certificate, if there is one already. */
  constructor(options: MemberOptions, signed = certify(options.operator, options.key)) {
    this.#options = options;
    this.self = popIdOf(options.key);
    this.signed = signed;
  }

  get height(): number {
    return this.decided.at(-1)?.height ?? 0;
  }

  get network(): TestPop | undefined {
    return this.#network;
  }

  addresses(): string[] {
    return this.#network?.addresses().slice(0, 1) ?? [];
  }

  /** Signals that the forecast for the next proposal is ready. */
  propose(): void {
    this.#agreement?.tell({ type: 'propose' });
  }

  /** Starts only the network, so that a cluster can connect before agreement begins. */
  async connect(bootstrap: readonly string[]): Promise<TestPop> {
    const { operator, key } = this.#options;
    this.#network = await startPop(operator, { privateKey: key, certificate: this.signed, bootstrap });
    return this.#network;
  }

  async start(founders: ConsensusSetup['founders'], bootstrap: readonly string[] = []): Promise<void> {
    const { operator, key, directory, epochMs, view, heard } = this.#options;
    const { gossip, streams, peers, metrics } = this.#network ?? (await this.connect(bootstrap));
    const { genesis, cluster } = operator;
    const log = testLog();
    const database = await openLevel(join(directory, this.self), { log, metrics });
    this.#database = database;
    this.#system = new ActorSystem({ clock: systemClock, log, metrics, yieldTurn: () => setImmediate() });
    let forecast: Participant | undefined;
    this.#agreement = this.#system.run(
      this.#system.reference<ConsensusActorMessage>('agreement', MAILBOX),
      createConsensus(() => ({
        self: this.self,
        genesis,
        founders: founders.map(({ certificate }) => certificate.pop),
        database,
        gossip,
        streams,
        peers,
        machine: {
          join: async (records) => {
            const setup: ConsensusSetup = {
              genesis,
              operatorKey: cluster.operatorKey,
              founders,
              records,
              epochMs,
              seed: systemRandom.uint32(),
              privateKey: new Uint8Array(key.export({ format: 'der', type: 'pkcs8' })),
            };
            forecast = new Participant(this.self, setup, view);
          },
          step: async (input, now) => forecast!.step(input, now),
          receive: async (from, bytes, now) => forecast!.receive(from, bytes, now),
        },
        joining: undefined,
        leave: () => new Uint8Array(0),
        decided: (decision) => {
          this.decided.push(decision);
          heard?.(decision);
        },
        degraded: () => undefined,
      })),
    );
    const intensity = { restarts: 0, withinMs: 1_000 };
    const root = this.#system.group('root', 'one-for-one', intensity, [this.#agreement]);
    await this.#system.start(root, (error) => {
      throw error;
    });
  }

  async stop(): Promise<void> {
    await this.#network?.close();
    this.#network = undefined;
    await this.#system?.stop(5_000);
    await this.#database?.close();
  }
}
