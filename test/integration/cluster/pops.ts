import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { ActorSystem } from '../../../actors/kernel/system.ts';
import { DocumentExchange } from '../../../node/cluster/document-exchange.ts';
import { ClusterDocuments, type OperatorOperation } from '../../../node/cluster/documents.ts';
import { type Identity, loadIdentity } from '../../../node/cluster/identity.ts';
import {
  createCharter,
  createFounders,
  createOperator,
  createPop,
  type OperatorFiles,
  type PopFiles,
} from '../../../node/cluster/issue.ts';
import { loadConfig } from '../../../node/config/config.ts';
import { openLevel } from '../../../node/storage/level.ts';
import { DOCUMENT_PROTOCOL } from '../../../protocol/cluster/charter/messages.ts';
import { NO_CHARTER } from '../../../protocol/cluster/charter/terms.ts';
import type { Profile } from '../../../protocol/cluster/membership/profile.ts';
import type { Decision } from '../../../protocol/consensus/decision/decision.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Database } from '../../../protocol/core/ports/database.ts';
import type { Log } from '../../../protocol/core/ports/log.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { type CallHandler, type Streams, typedStreams } from '../../../protocol/core/ports/streams.ts';
import { CountingMetrics, StepClock, silentLog } from '../../support/step-clock.ts';

/** A decision without a charter or revocations. */
export const NOTHING: Pick<Decision, 'charter' | 'banned' | 'certificate' | 'roster'> = {
  charter: NO_CHARTER,
  banned: 0,
  certificate: undefined,
  roster: [],
};

/** The parts of a PoP that handle operator documents. */
export interface DocumentPop {
  readonly identity: Identity;
  readonly documents: ClusterDocuments;
  readonly exchange: DocumentExchange;
  readonly metrics: CountingMetrics;
  readonly charterFile: string;
  /** Messages logged at level `error`. */
  readonly errors: string[];
  readonly proposed: OperatorOperation[];
  /** Revocation lists passed to the network. */
  readonly revoked: Uint8Array[];
  close(): Promise<void>;
}

/** An operator and PoPs that exchange documents in memory. */
export class DocumentCluster {
  readonly clock = new StepClock();
  readonly operator: OperatorFiles;
  /** Functions that tamper with the replies of a PoP. */
  readonly lies = new Map<PopId, (honest: Uint8Array) => Uint8Array>();
  /** Profiles of the PoPs that count as connected. */
  readonly profiles = new Map<PopId, Profile>();
  readonly #files = new Map<string, PopFiles>();
  readonly #handlers = new Map<PopId, Map<string, CallHandler<Uint8Array, Uint8Array>>>();
  /** Whether the PoPs compare their documents. Otherwise, they only fetch decided ones. */
  spreads = false;
  readonly #running = new Set<DocumentPop>();

  private constructor(operator: OperatorFiles) {
    this.operator = operator;
  }

  static async found(directory: string, names: readonly string[]): Promise<DocumentCluster> {
    const cluster = new DocumentCluster(await createOperator({ directory, name: 'test' }));
    for (const name of names) {
      await mkdir(join(directory, name));
      const fields = { name, region: 'eu' };
      const options = { directory: join(directory, name), now: Date.now() };
      cluster.#files.set(name, await createPop(cluster.operator, fields, options));
    }
    await createFounders(
      cluster.operator,
      [...cluster.#files.values()].map(({ certificatePath }) => certificatePath),
    );
    return cluster;
  }

  /** Signs a charter and writes it to a PoP's `cluster.charter`. */
  async charter(name: string, version: number, more = ''): Promise<string> {
    const path = join(this.operator.directory, name, 'charter.pem');
    const toml = `version = ${version}\nregions = ["eu"]\n${more}\n`;
    await createCharter(this.operator, toml, { path, force: true });
    return path;
  }

  async start(
    name: string,
    options: { founders?: string | false; revocations?: string } = {},
  ): Promise<DocumentPop> {
    const { directory } = this.operator;
    const file = this.#files.get(name);
    if (!file) throw new RangeError(name);
    const charterFile = join(directory, name, 'charter.pem');
    const config = loadConfig({
      env: {},
      flags: {
        'data-dir': join(directory, name),
        'cluster-certificate': file.certificatePath,
        'cluster-key': file.keyPath,
        'cluster-charter': charterFile,
        ...(options.founders !== false && {
          'cluster-founders': options.founders ?? join(directory, 'founders.pem'),
        }),
        ...(options.revocations !== undefined && { 'cluster-revocations': options.revocations }),
      },
    });
    const identity = await loadIdentity(config, Date.now());
    const metrics = new CountingMetrics();
    const errors: string[] = [];
    const log: Log = { ...silentLog, error: (message) => void errors.push(message), child: () => log };
    const database: Database = await openLevel(join(directory, name, 'db'), { log, metrics });
    const documents = await ClusterDocuments.open(config, identity, {
      clock: this.clock,
      database,
      log,
      metrics,
    });
    const peers = {
      self: identity.self,
      connected: () => [...this.#handlers.keys()].filter((pop) => pop !== identity.self),
      roundTripMs: () => undefined,
      watch: () => () => undefined,
    };
    const exchange = new DocumentExchange({
      system: new ActorSystem({ clock: this.clock, log, metrics, yieldTurn: () => setImmediate() }),
      failed: ({ code }) => void errors.push(code),
      clock: this.clock,
      random: seededRandom(1),
      streams: this.#streams(identity.self),
      peers,
      holder: documents,
    });
    const proposed: OperatorOperation[] = [];
    const revoked: Uint8Array[] = [];
    documents.proposeTo((operation) => void proposed.push(operation));
    documents.connect(
      exchange,
      (list) => {
        revoked.push(list);
        documents.revocations.learned(list);
      },
      {
        peers: { ...peers, connected: () => [...this.profiles.keys()] },
        known: () => [...this.profiles.keys()],
        profileOf: (pop) => this.profiles.get(pop),
        reach: async () => undefined,
      },
    );
    const pop: DocumentPop = {
      identity,
      documents,
      exchange,
      metrics,
      charterFile,
      errors,
      proposed,
      revoked,
      close: async () => {
        this.#running.delete(pop);
        this.#handlers.delete(identity.self);
        await exchange.close();
        await database.close();
      },
    };
    this.#running.add(pop);
    return pop;
  }

  async stop(): Promise<void> {
    for (const pop of this.#running) await pop.close();
  }

  #streams(self: PopId): Streams {
    return typedStreams({
      call: async (peer, { id }, request) => {
        const answer = this.#handlers.get(peer)?.get(id);
        if (!answer || !(this.spreads || id === DOCUMENT_PROTOCOL.id)) throw new PresageError('PEER_UNKNOWN');
        const honest = await answer(self, request, new AbortController().signal, async () => undefined);
        return this.lies.get(peer)?.(honest) ?? honest;
      },
      handle: ({ id }, handler) => {
        this.#handlers.set(self, new Map(this.#handlers.get(self)).set(id, handler));
      },
    });
  }
}
