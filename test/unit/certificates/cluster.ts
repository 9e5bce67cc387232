import { generateKeyPairSync, hash, type KeyObject, X509Certificate } from 'node:crypto';
import type { ActorRef } from '../../../actors/kernel/actor.ts';
import { ActorSystem } from '../../../actors/kernel/system.ts';
import type {
  Authority,
  CertificateOrder,
  ObtainedCertificate,
} from '../../../actors/services/certificates/authority.ts';
import { type Holding, Holdings } from '../../../actors/services/certificates/holdings.ts';
import {
  type CertificateState,
  type CertificatesMessage,
  createRenewer,
} from '../../../actors/services/certificates/renewer.ts';
import { charterFromToml } from '../../../node/cluster/charter-toml.ts';
import { inspectChain, isTrusted } from '../../../node/http/tls/chain.ts';
import { holdingTable } from '../../../node/http/tls/holding-table.ts';
import { certificateProblems } from '../../../node/http/tls/problems.ts';
import type { SiteCertificate } from '../../../protocol/certificates/certificate.ts';
import { type RenewalWindow, ranking } from '../../../protocol/certificates/schedule.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { popIdOf } from '../../../protocol/cluster/membership/pop-key.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId, SiteId } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Table } from '../../../protocol/core/ports/database.ts';
import { type CallHandler, type Streams, typedStreams } from '../../../protocol/core/ports/streams.ts';
import { printProblem } from '../../../protocol/core/problems.ts';
import { Issuer } from '../../acme/issuer.ts';
import { genesis, operator } from '../../property/consensus/decision/cluster.ts';
import { VirtualClock } from '../../sim/world/clock.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';

export const MINUTE = 60_000;
export const HOUR = 60 * MINUTE;
export const DAY = 24 * HOUR;
export const SITE = 'www' as SiteId;
const START = Date.UTC(2030, 0);
const ORDER_MS = 5_000;

export const charterOf = (site: string, version = 1, directory = 'https://ca.test/dir'): Charter =>
  charterFromToml(
    `version = ${version}\nregions = ["eu"]\n[acme]\nacceptTerms = true\ndirectory = "${directory}"\n` +
      `[[sites]]\nid = "www"\norigin = "http://origin.test"\ncertificate = "auto"\n` +
      `${site.includes('hosts') ? '' : 'hosts = ["www.example.test"]'}\n${site}`,
    'test',
    genesis,
    operator,
  );

const idOf = ({ certificate }: ObtainedCertificate): string =>
  hash('sha256', new X509Certificate(certificate).raw);

/** One run of a PoP's process. */
interface Process {
  readonly holdings: Holdings;
  readonly renewer: ActorRef<CertificatesMessage>;
  states(): CertificateState[];
  /** What the PoP knows of the operator's documents. */
  charter: Charter;
  revocations: number;
  readonly streams: Streams;
  readonly handlers: Map<string, CallHandler<Uint8Array, Uint8Array>>;
  readonly watchers: Set<(peer: PopId, isUp: boolean) => void>;
}

export interface TestPop {
  readonly id: PopId;
  /** `pop0` ranks first for `SITE`, `pop1` second, and so on. */
  readonly name: string;
  readonly key: KeyObject;
  readonly disk: Map<string, Uint8Array>;
  /** Whether calls from and to it fail. */
  isCutOff: boolean;
  /** Whether its orders never end. */
  hangs: boolean;
  /** Duration of a write to its disk. */
  writeMs: number;
  process: Process | undefined;
}

/** Real renewers on virtual time, with a network, disks and a certificate authority in memory. */
export class Cluster {
  readonly pops: readonly TestPop[];
  issuer = new Issuer();
  readonly orders: (CertificateOrder & { readonly pop: string; readonly at: number })[] = [];
  readonly revoked: string[] = [];
  lifetimeMs = 90 * DAY;
  /** The error of the authority for all orders and revocations. */
  failure: PresageError | undefined;
  /** Its error once it has issued a certificate. */
  deliveryFailure: PresageError | undefined;
  /** How far its clock is ahead. */
  aheadMs = 0;
  readonly issued = new Map<string, { certificate: string; key: string }>();
  windowOf: (id: string) => RenewalWindow | undefined = () => undefined;
  readonly #time = new VirtualClock();
  readonly #excluded = new Set<PopId>();
  #charter: Charter;

  constructor(count: number, site = '') {
    const keys = Array.from({ length: count }, () => generateKeyPairSync('ed25519').privateKey);
    const byId = new Map(keys.map((key) => [popIdOf(key), key]));
    this.pops = ranking(SITE, [...byId.keys()]).map((id, rank) => ({
      id,
      name: `pop${rank}`,
      key: byId.get(id)!,
      disk: new Map(),
      isCutOff: false,
      hangs: false,
      writeMs: 0,
      process: undefined,
    }));
    this.#charter = charterOf(site);
  }

  /** Starts all PoPs, and waits for the first order. */
  static async started(count: number, site = ''): Promise<Cluster> {
    const cluster = new Cluster(count, site);
    for (const pop of cluster.pops) await cluster.start(pop);
    await cluster.run(MINUTE);
    return cluster;
  }

  get now(): number {
    return START + this.#time.now;
  }

  run(ms: number): Promise<void> {
    return this.#time.runSettled(ms);
  }

  held = (pop: TestPop): SiteCertificate | undefined => pop.process?.holdings.of(SITE).current;
  problems = (pop: TestPop): string[] =>
    [...certificateProblems(pop.process!.states(), this.now)].map(printProblem);

  /** Returns the distinct ids of the certificates that the running PoPs have. */
  ids(pops = this.pops): (string | undefined)[] {
    return [...new Set(pops.filter(({ process }) => process).map((pop) => this.held(pop)?.id))];
  }

  /** Activates the next charter on some PoPs. */
  sign(site: string, directory?: string, pops = this.pops): void {
    this.#charter = charterOf(site, this.#charter.version + 1, directory);
    this.follow(pops);
  }

  revoke(pop: TestPop): void {
    this.#excluded.add(pop.id);
    pop.isCutOff = true;
    this.follow(this.pops.filter((other) => other !== pop));
  }

  follow(pops: readonly TestPop[]): void {
    for (const process of pops.flatMap((pop) => pop.process ?? [])) {
      Object.assign(process, { charter: this.#charter, revocations: this.#excluded.size });
      process.renewer.notify({ type: 'review' });
    }
  }

  kill(pop: TestPop): void {
    pop.process = undefined;
    this.#announce(pop, false);
  }

  async start(pop: TestPop): Promise<void> {
    const holdings = await Holdings.open(pop.name, tableOf(pop, this.#time), silentLog);
    const handlers: Process['handlers'] = new Map();
    const watchers: Process['watchers'] = new Set();
    const clock: Clock = {
      now: () => this.now,
      monotonic: () => this.now,
      // The timers of a killed process never fire.
      after: (ms, run) => this.#time.after(ms, () => pop.process?.holdings === holdings && run()),
    };
    const sleep = (ms: number) => new Promise<void>((resolve) => clock.after(ms, resolve));
    const others = this.pops.filter((other) => other !== pop);
    const reaches = (other: TestPop) => other.process && !other.isCutOff && !pop.isCutOff;
    const streams = typedStreams({
      handle: ({ id }, handler) => void handlers.set(id, handler),
      async call(peer, { id }, request) {
        await sleep(20);
        const other = others.find((one) => one.id === peer)!;
        if (!reaches(other)) throw new PresageError('PEER_UNKNOWN');
        return other.process!.handlers.get(id)!(
          pop.id,
          request,
          new AbortController().signal,
          async () => undefined,
        );
      },
    });
    const metrics = new CountingMetrics();
    const system = new ActorSystem({ clock, metrics, log: silentLog, yieldTurn: async () => undefined });
    const renewer = system.reference<CertificatesMessage>('keeper', { capacity: 64, overflow: 'refuse' });
    const process: Process = {
      holdings,
      renewer,
      streams,
      handlers,
      watchers,
      states: () => [],
      charter: this.#charter,
      revocations: this.#excluded.size,
    };
    const create = createRenewer({
      holdings,
      streams,
      name: pop.name,
      chains: { inspect: inspectChain, isTrusted },
      expectsPeers: others.length > 0,
      authority: () => this.#authority(pop, sleep),
      charter: () => process.charter,
      revocations: () => process.revocations,
      isListening: () => true,
      show: (states) => Object.assign(process, { states }),
      members: () =>
        new Map(others.filter(({ id }) => !this.#excluded.has(id)).map(({ id, name }) => [id, name])),
      peers: {
        self: pop.id,
        connected: () => others.filter(reaches).map(({ id }) => id),
        roundTripMs: () => undefined,
        watch: (listener) => {
          watchers.add(listener);
          return () => void watchers.delete(listener);
        },
      },
    });
    pop.process = process;
    const root = system.group('pop', 'one-for-one', { restarts: 0, withinMs: 0 }, [
      system.run(renewer, create),
    ]);
    await system.start(root, (error) => {
      throw error;
    });
    this.#announce(pop, true);
  }

  #announce(pop: TestPop, isUp: boolean): void {
    for (const other of this.pops.filter((one) => one !== pop))
      for (const watcher of other.process?.watchers ?? []) watcher(pop.id, isUp);
  }

  #authority(pop: TestPop, sleep: (ms: number) => Promise<void>): Authority {
    const place = async (order: CertificateOrder): Promise<string> => {
      const url = `https://ca.test/order/${this.orders.push({ ...order, pop: pop.name, at: this.now })}`;
      await sleep(pop.hangs ? 1000 * DAY : ORDER_MS);
      if (this.failure) throw this.failure;
      const notBefore = this.now + this.aheadMs;
      const pair = this.issuer.issue({
        names: order.names,
        notBefore,
        notAfter: notBefore + this.lifetimeMs,
      });
      await order.keep?.({ url, key: pair.key, csr: '' });
      this.issued.set(url, pair);
      return url;
    };
    return {
      order: async (order) => {
        const url = order.open?.url ?? (await place(order));
        if (this.deliveryFailure) throw this.deliveryFailure;
        return this.issued.get(url)!;
      },
      advise: async (held) => {
        await sleep(100);
        return { window: this.windowOf(idOf(held)), retryAfterMs: undefined };
      },
      revoke: async (held) => {
        if (this.failure) throw this.failure;
        this.revoked.push(idOf(held));
      },
    };
  }
}

function tableOf(pop: TestPop, time: VirtualClock): Pick<Table<Holding>, 'entries' | 'batch'> {
  const { key, disk } = pop;
  const { encode, decode } = holdingTable(key);
  return {
    async *entries() {
      for (const [site, bytes] of disk) yield [site, decode(bytes)];
    },
    async batch(writes) {
      if (pop.writeMs > 0) await new Promise<void>((resolve) => time.after(pop.writeMs, resolve));
      for (const write of writes) {
        if (write.type === 'put') disk.set(write.key, encode(write.value));
        else disk.delete(write.key);
      }
    },
  };
}
