import { spawn } from 'node:child_process';
import { createPrivateKey, generateKeyPairSync, randomBytes } from 'node:crypto';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { connect, createServer } from 'node:tls';
import { REPLICA_RECORD, replicaOf } from '../../actors/services/storage/tables.ts';
import { standaloneNetwork } from '../../node/cluster/standalone.ts';
import type { TransferCertificate } from '../../node/http/transfer/certificate.ts';
import { ReplicaRequests } from '../../node/p2p/replication/replica-requests.ts';
import { serveReplicas } from '../../node/p2p/replication/server.ts';
import { ReplicaSigner } from '../../node/p2p/replication/signer.ts';
import { openDirectory } from '../../node/storage/disk.ts';
import { DiskSet } from '../../node/storage/disks/disk-set.ts';
import { SegmentStore } from '../../node/storage/segments/store.ts';
import type { Site } from '../../protocol/cluster/charter/charter.ts';
import { genesisOf } from '../../protocol/cluster/membership/genesis.ts';
import { rawPublicKey } from '../../protocol/cluster/membership/pop-key.ts';
import { type Key16, key16Of, type PopId, type ResourceKey, type SiteId } from '../../protocol/core/ids.ts';
import { type Blobs, chunkHashOf } from '../../protocol/core/ports/blobs.ts';
import type { Replica, ReplicaIndex } from '../../protocol/core/replica.ts';
import { SignatureVerifier } from '../../protocol/replication/provenance/signature.ts';
import { Sites } from '../../protocol/sites/sites.ts';
import {
  realClock,
  startPop,
  systemRandom,
  type TestPop,
  until,
} from '../integration/p2p/network/cluster.ts';
import { audienceOf } from '../support/audience.ts';
import { usePolicy } from '../support/entry-policy.ts';
import { CountingMetrics, silentLog } from '../support/step-clock.ts';

/** Number of concurrent replica requests, as in the daemon. */
const AT_ONCE = 256;
const SITE = {
  id: 'files' as SiteId,
  hosts: ['*'],
  secret: new Uint8Array(32).fill(3),
  allow: ['*'],
  private: false,
} as unknown as Site;
const keyOf = (number: number) => `files.example/objects/${number}.html` as ResourceKey;
const key16At = (number: number) => key16Of(keyOf(number), SITE.secret);
const demand = { speed: 1, now: () => Date.now(), at: (real: number) => real };

/**
 * Copies small responses between two segment stores, with the daemon's own calls over libp2p. The reference is a tar
 * file of the same bodies over TLS, which the receiver extracts.
 */
export class ObjectPeer {
  readonly #directory: string;
  readonly #certificate: TransferCertificate;
  readonly #key = generateKeyPairSync('ed25519').privateKey;
  #network: TestPop | undefined;
  #store: SegmentStore | undefined;
  #allKeys: readonly Key16[] | undefined;

  constructor(directory: string, certificate: TransferCertificate) {
    this.#directory = directory;
    this.#certificate = certificate;
  }

  /** Keys of all responses, in order. */
  get #keys(): readonly Key16[] {
    this.#allKeys ??= Array.from({ length: 100_000 }, (_, number) => key16At(number));
    return this.#allKeys;
  }

  get #files(): string {
    return join(this.#directory, 'objects');
  }

  /** Joins the cluster of an operator. Returns the addresses of this PoP. */
  async join(operatorKey: string, bootstrap: readonly string[]): Promise<readonly string[]> {
    const key = createPrivateKey(operatorKey);
    const cluster = { operatorKey: rawPublicKey(key), name: 'bench', generation: 1 };
    const network = await startPop(
      { key, cluster, genesis: genesisOf(cluster) },
      { bootstrap, privateKey: this.#key },
    );
    this.#network = network;
    if (bootstrap.length > 0) await until('connected', () => network.peers.connected().length > 0);
    return network.addresses();
  }

  /** Creates responses of 1 to 10 KB, and files with the same bodies. */
  async create(count: number): Promise<void> {
    const store = await this.#open();
    for (let folder = 0; folder * 1_000 < count; folder += 1)
      await mkdir(join(this.#files, `${folder}`), { recursive: true });
    for (let number = 0; number < count; number += 1) {
      const body = randomBytes(1_000 + Math.floor(Math.random() * 9_000));
      const replica = this.#newReplica(number, body);
      await store.put(replica.key16, REPLICA_RECORD.encode(replica), body);
      await writeFile(join(this.#files, `${Math.floor(number / 1_000)}`, `${number}`), body);
    }
    const network = this.#network!;
    serveReplicas({
      streams: network.streams,
      transfers: standaloneNetwork(network.self).transfers,
      demand,
      self: network.self,
      clock: realClock,
      arriving: () => undefined,
      index: {
        load: async (key16: Key16) =>
          (await store.get(key16)).map((entry) => replicaOf(entry, { has: () => true })),
        validity: () => 'valid',
      } as unknown as ReplicaIndex,
      blobs: {} as Blobs,
      sites: new Sites({ sites: [SITE] }),
      signer: new ReplicaSigner({
        self: network.self,
        privateKey: this.#key,
        clock: realClock,
        metrics: new CountingMetrics(),
        yieldTurn: () => setImmediate(),
      }),
      audience: audienceOf('peer'),
      keyOf: () => undefined,
      fetchSlice: async () => undefined,
      refresh: async () => undefined,
      isLocalOnly: () => false,
      isUncacheable: () => false,
    });
  }

  #newReplica(number: number, body: Uint8Array): Replica {
    const content = chunkHashOf(body);
    const { self } = this.#network!;
    const date = new Date().toUTCString();
    return {
      key: keyOf(number),
      key16: key16At(number),
      site: SITE.id,
      variant: '',
      status: 200,
      tags: [],
      headers: [
        ['content-type', 'text/html; charset=utf-8'],
        ['cache-control', 'public, max-age=3600'],
        ...(['date', 'last-modified'] as const).map((name) => [name, date] as const),
        ['etag', `"${content.slice(0, 32)}"`],
      ],
      content,
      size: body.length,
      requestedAt: Date.now(),
      receivedAt: Date.now(),
      group: 0,
      rules: 0,
      fence: new Map([[self, 1]]),
      version: { time: Date.now(), counter: 0, pop: self },
      source: 'client',
    };
  }

  /** Fetches, verifies and stores the first `count` responses. Throws if one is missing. */
  async fetch(count: number): Promise<void> {
    const store = await this.#open();
    const { streams, peers } = this.#network!;
    const requests = new ReplicaRequests(streams, realClock, 3_000, () => undefined);
    const [holder] = peers.connected() as [PopId];
    const signatures = new SignatureVerifier();
    let next = 0;
    const copy = async () => {
      while (next < count) {
        const key16 = this.#keys[next++]!;
        const { replica, body, signature } = (await requests.send(holder, { key16, variant: undefined }))!;
        if (typeof body === 'string' || chunkHashOf(body) !== replica.content) throw new Error('wrong body');
        if (key16Of(replica.key, SITE.secret) !== key16) throw new Error('wrong resource');
        if (!signatures.isValid({ ...replica, key16 }, signature)) throw new Error('wrong signature');
        const provenance = {
          sources: [{ pop: holder, name: 'peer' }],
          witnesses: [],
          acceptedAt: 1,
          signature,
        };
        await store.put(
          key16,
          REPLICA_RECORD.encode({ ...replica, key16, provenance, source: 'plan' }),
          body,
        );
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE }, copy));
    await store.close();
    this.#store = undefined;
    await rm(join(this.#directory, 'segments'), { recursive: true, force: true });
  }

  /** Serves the files as a tar file over TLS; returns the port. */
  async serveTar(): Promise<number> {
    const { certificate: cert, key } = this.#certificate;
    const server = createServer({ cert, key, minVersion: 'TLSv1.3' }, (socket) => {
      spawn('tar', ['-cf', '-', '-C', this.#files, '.']).stdout.pipe(socket);
    });
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    return (server.address() as AddressInfo).port;
  }

  async receiveTar(port: number): Promise<void> {
    const target = await mkdtemp(join(this.#directory, 'extracted-'));
    const tar = spawn('tar', ['-xf', '-', '-C', target], { stdio: ['pipe', 'inherit', 'inherit'] });
    const socket = connect({ host: '127.0.0.1', port, minVersion: 'TLSv1.3', rejectUnauthorized: false });
    socket.pipe(tar.stdin);
    const code = await new Promise((resolve) => tar.on('close', resolve));
    if (code !== 0) throw new Error(`tar ended with ${code}`);
  }

  async #open(): Promise<SegmentStore> {
    this.#store ??= await SegmentStore.open({
      folders: [await openDirectory(join(this.#directory, 'segments'))],
      clock: realClock,
      log: silentLog,
      metrics: new CountingMetrics(),
      secret: new Uint8Array(32),
      capacity: 200_000,
      random: systemRandom,
      disks: new DiskSet([2 ** 32]),
      policy: usePolicy,
    });
    return this.#store;
  }
}
