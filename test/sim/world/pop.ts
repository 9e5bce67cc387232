import './zlib.ts';
import type { KeyObject } from 'node:crypto';
import type { Membership } from '../../../node/cluster/files.ts';
import type { Identity } from '../../../node/cluster/identity.ts';
import type { Config } from '../../../node/config/config.ts';
import { openOrigins } from '../../../node/daemon/origins.ts';
import { type OnClose, type Pop, startPop } from '../../../node/daemon/pop.ts';
import { type ShutdownPhase, shutdown } from '../../../node/daemon/shutdown.ts';
import type { Network } from '../../../node/p2p/network/network.ts';
import { demandClock } from '../../../node/platform/clock.ts';
import { DiskSet } from '../../../node/storage/disks/disk-set.ts';
import type { KnownPeers } from '../../../node/storage/known-peers.ts';
import type { SignedCharter } from '../../../protocol/cluster/charter/document.ts';
import type { Certificate } from '../../../protocol/cluster/membership/certificate.ts';
import type { Founder } from '../../../protocol/cluster/membership/founders.ts';
import type { Cluster, Genesis } from '../../../protocol/cluster/membership/genesis.ts';
import type { MemberList } from '../../../protocol/cluster/membership/members.ts';
import type { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { PopEvent } from '../../../protocol/core/ports/events.ts';
import { type Random, seededRandom } from '../../../protocol/core/ports/random.ts';
import { NO_TRACER } from '../../../protocol/core/ports/tracer.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { VirtualAuthority } from './authority.ts';
import { type OpenBlobs, VirtualBlobs } from './blobs.ts';
import { ask, type ClientRequest, type ClientResponse, type Connections } from './client.ts';
import { lifeClock, ProcessLife, type VirtualClock } from './clock.ts';
import { type DiskConditions, VirtualDatabase } from './database.ts';
import { VirtualDisk } from './disk.ts';
import { VirtualMachine } from './machine.ts';
import { RecentLog, SimulatedMetrics } from './metrics.ts';
import type { Tampering } from './network.ts';
import { type PlannerTamperings, type SharedWork, simulatedPlanner } from './planner.ts';
import type { Servers } from './server.ts';
import { VirtualIo } from './sockets.ts';
import { virtualTransfers } from './transfers.ts';

/** Keys and signed documents that the operator installs on a PoP. */
export interface Credentials {
  readonly key: KeyObject;
  readonly own: Founder;
  readonly cluster: Cluster;
  readonly genesis: Genesis;
  readonly charter: SignedCharter;
  /** Undefined for a PoP that must fetch the list from its peers. */
  readonly founders: readonly Founder[] | undefined;
  /** The signed list of founders, for peers. Undefined if there are more than `FOUNDERS_MAX`. */
  readonly signedFounders: Uint8Array | undefined;
  /** The list of members in the files. */
  readonly members?: MemberList | undefined;
}

/** What a starting PoP gives to its network. */
export interface Joining {
  readonly membership: Membership;
  readonly known: KnownPeers;
  readonly tampering: Tampering | undefined;
  onRevocations(list: Uint8Array): void;
}

export interface SimulatedNetwork {
  join(index: number, certificate: Certificate, life: ProcessLife, joining: Joining): Network;
  leave(pop: PopId, silently: boolean): void;
}

export interface SimulatedPopOptions {
  readonly index: number;
  readonly credentials: Credentials;
  readonly config: Config;
  readonly clock: VirtualClock;
  /** A standalone PoP has none. */
  readonly network: SimulatedNetwork | undefined;
  readonly origin: Servers;
  /** By default, each PoP has its own. */
  readonly authority?: VirtualAuthority;
  readonly work: SharedWork;
  readonly random: Random;
  readonly disk: DiskConditions;
  /** Time to send one chunk to a peer, ms. By default, the bandwidth is unlimited. */
  readonly chunkMs?: number | undefined;
  /** Ratio of demand time to real time. */
  readonly speed: number;
  /** Number of log lines to keep. */
  readonly logLines: number;
  readonly lies?: (PlannerTamperings & { readonly network?: Tampering | undefined }) | undefined;
  /** Receives the events that the daemon would send on `GET /events`. */
  readonly happened: (pop: SimulatedPop, event: PopEvent) => void;
  /** Called after a successful fsync but before its callers resume, so that a scenario can crash the PoP there. */
  readonly synced?: ((pop: SimulatedPop) => void) | undefined;
}

/** One PoP of a simulated cluster: the daemon's code in a virtual world. Its disk survives crashes. */
export class SimulatedPop {
  readonly index: number;
  readonly certificate: Certificate;
  readonly database = new VirtualDatabase();
  readonly blobs = new VirtualBlobs();
  /** Storage for small responses. */
  readonly disk = new VirtualDisk();
  readonly witness = new VirtualDisk();
  readonly machine = new VirtualMachine();
  readonly metrics = new SimulatedMetrics();
  readonly log: RecentLog;
  /** The revocation file, which the PoP reads at each start. */
  revocations: Uint8Array | undefined;
  /** Error of the wall clock, ms. */
  skewMs = 0;
  /** Whether disk writes fail. */
  diskFails = false;
  /** Whether writes to the database never end. Only a crash ends that. */
  databaseHangs = false;
  /** The error of failing writes: the disk is full, or read-only. */
  diskError: 'STORE_FULL' | 'STORE_IO' = 'STORE_IO';
  /** Whether the disk has ever lost data after fsync. */
  hasLostWrites = false;
  /** Factor on the disk latency that the seed has drawn. */
  diskFactor = 1;
  /** The fatal error, if the actors have reached their restart limit. */
  failure: PresageError | undefined;
  /** The files that the next start reads. */
  credentials: Credentials;
  readonly #options: SimulatedPopOptions;
  #life = new ProcessLife();
  #connections: Connections = new Map();
  #io: VirtualIo | undefined;
  #pop: Pop | undefined;
  #world: World | undefined;
  #phases: ShutdownPhase[] = [];
  #up = false;

  constructor(options: SimulatedPopOptions) {
    this.#options = options;
    this.index = options.index;
    this.credentials = options.credentials;
    this.certificate = options.credentials.own.certificate;
    this.log = new RecentLog(() => options.clock.now, options.logLines);
  }

  get id(): Certificate['pop'] {
    return this.certificate.pop;
  }

  /** Whether the PoP is starting or running. */
  get up(): boolean {
    return this.#up;
  }

  /** The parts of the PoP, once its startup has completed. */
  get running(): Pop | undefined {
    return this.#pop;
  }

  get identity(): Identity {
    return identityOf(this.credentials);
  }

  /** The clocks, log and metrics of the last start. */
  get world(): World {
    return this.#world!;
  }

  /** Wall time, Unix ms. */
  get now(): number {
    return lifeClock(this.#life, this.#options.clock, () => this.skewMs).now();
  }

  /** Demand time, Unix ms. */
  get demandNow(): number {
    return demandClock({ now: () => this.now }, { speed: this.#options.speed }).now();
  }

  /** Starts the PoP. Never resolves if the PoP crashes during startup. */
  async start(): Promise<void> {
    if (this.#up) return;
    this.#up = true;
    const life = new ProcessLife();
    this.#life = life;
    this.#phases = [];
    const {
      index,
      config,
      clock: virtual,
      network,
      origin,
      authority = new VirtualAuthority(),
      work,
      lies,
      speed,
      synced,
    } = this.#options;
    const clock = lifeClock(life, virtual, () => this.skewMs);
    const random = seededRandom(this.#options.random.uint32());
    const { log, metrics } = this;
    const conditions = () => {
      const { minMs, maxMs } = this.#options.disk;
      return { minMs: minMs * this.diskFactor, maxMs: maxMs * this.diskFactor };
    };
    const refuses = () => this.diskFails;
    const disk = { clock, random, conditions, refuses, errorCode: () => this.diskError };
    const onClose: OnClose = (name, run, deadlineMs = 5_000) =>
      void this.#phases.unshift({ name, deadlineMs, run });
    const failed = (error: PresageError) => {
      if (life.alive) this.failure = error;
    };
    let blobs: OpenBlobs | undefined;
    this.#world = {
      clock,
      random,
      log,
      metrics,
      demand: demandClock(clock, { speed }),
      events: {
        emit: (type, data) => {
          if (life.alive) this.#options.happened(this, { type, data } as PopEvent);
        },
      },
    };
    metrics.limits.clear();
    const machine = this.machine.boot(
      config.memory.total,
      this.#world,
      () => (blobs?.memoryBytes ?? 0) + metrics.used('store.backlog') + metrics.used('compression.memory'),
    );
    this.#io = new VirtualIo(index, virtual, life, origin, () => this.machine.hold({ files: 1 }));
    const origins = openOrigins(config, this.#world, NO_TRACER, this.#io, this.machine.filesLimit);
    const set = new DiskSet([config.storage.budget]);
    const pop = await startPop(
      config,
      this.identity,
      this.#world,
      {
        database: this.database.open({
          ...disk,
          hangs: () => this.databaseHangs,
          ...(synced && { synced: () => synced(this) }),
        }),
        disks: {
          paths: [config.dataDir],
          set,
          failures: new Map(),
          fastPathsOff: [],
        },
        openBlobs: async (hooks) => {
          blobs = this.blobs.open({
            ...disk,
            ...hooks,
            space: set.spaces[0]!,
            memoryBytes: config.storage.memory,
            maxObjectBytes: config.storage.maxObject,
          });
          return blobs;
        },
        openDisk: async (name) => (name === 'witness' ? this.witness : this.disk).open(disk),
        origin: origins.client,
        openOrigin: origins.openApart,
        countries: undefined,
        connect: async (known, operator) => {
          if (!network) return undefined;
          const made = network.join(index, this.certificate, life, {
            known,
            membership: this.identity.membership!,
            tampering: lies?.network,
            onRevocations: (list) => operator.revocations.learned(list),
          });
          for (const list of [this.revocations, ...operator.revocations.lists]) if (list) made.revoke(list);
          if (operator.members.list) made.retire(operator.members.list);
          return {
            ...made,
            transfers: virtualTransfers(made.streams, blobs!, {
              clock,
              random,
              chunkMs: this.#options.chunkMs,
            }),
          };
        },
        certificateAuthority: (deps) => authority.client(this.certificate.name, clock, deps),
        startPlanner: (options) => simulatedPlanner(options, life, work, lies ?? {}),
        neuralNetwork: () => undefined,
        ...machine,
      },
      { onClose, failed },
    );
    if (!life.alive) return;
    this.#pop = pop;
    pop.certificates.start();
    onClose('certificates', () => pop.certificates.stop());
  }

  /** Takes a snapshot of the disks of another PoP, except for large bodies. Call it before the first start. */
  copyDisks(from: SimulatedPop): void {
    this.database.copy(from.database);
    this.disk.copy(from.disk);
    this.witness.copy(from.witness);
  }

  /** Simulates a power failure. */
  crash(): void {
    if (!this.#up) return;
    this.#end(true);
    this.database.crash(this.#options.random);
    this.blobs.crash();
    this.witness.crash(this.#options.random);
    this.disk.crash(this.#options.random);
  }

  /** Shuts the PoP down cleanly, as SIGTERM does. */
  async stop(): Promise<void> {
    if (!this.#up || !this.#pop) return;
    const life = this.#life;
    const clock = lifeClock(life, this.#options.clock, () => this.skewMs);
    await shutdown(this.#phases, { clock, log: this.log })();
    if (life.alive) this.#end(false);
  }

  /** Sends a client request. Returns undefined if the PoP is down. */
  async request(request: ClientRequest): Promise<ClientResponse | undefined> {
    const life = this.#life;
    if (!this.#pop) return undefined;
    const response = await ask(this.#pop.edge, request, this.#connections);
    return life.alive ? response : undefined;
  }

  #end(silently: boolean): void {
    this.#up = false;
    this.#life.end();
    this.#io?.end();
    this.#pop = undefined;
    this.#options.network?.leave(this.id, silently);
  }
}

function identityOf({
  key,
  own,
  cluster,
  genesis,
  charter,
  founders,
  signedFounders,
  members,
}: Credentials): Identity {
  const { certificate, signed } = own;
  const { operatorKey } = cluster;
  return {
    self: certificate.pop,
    name: certificate.name,
    region: certificate.region,
    privateKey: key,
    own,
    charter: charter.charter,
    membership: {
      privateKey: key,
      certificate: signed,
      operatorKey,
      genesis,
      cluster,
      own: certificate,
      charter,
      ...(founders && signedFounders && { founders: { list: founders, signed: signedFounders } }),
      ...(members && { members }),
      warnings: [],
    },
    cluster: founders && { genesis, operatorKey, founders },
  };
}
