import { type ChildProcess, fork } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { Agent, createServer, get } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import type { PopId } from '../../protocol/core/ids.ts';
import { median, say } from './processes.ts';
import type { Orders } from './replicate-peer.ts';

/**
 * Measures the transfer of one blob between two processes on loopback, including verification. The reference
 * is a plain TLS socket whose receiver computes SHA-256 and writes to disk. Rounds alternate, so that other load
 * affects both alike. 1 MB is 10⁶ bytes.
 */

const CONTENT_BYTES = 256 << 20;
const ROUNDS = Number(process.env.REPLICATE_ROUNDS ?? 5);
/** Number of small responses per round. */
const OBJECTS = Number(process.env.REPLICATE_OBJECTS ?? 100_000);
const OBJECT_ROUNDS = 3;
/** Client requests for each measured latency. */
const REQUESTS = 400;

interface Peer {
  readonly pop: PopId;
  readonly fingerprint: string;
  readonly port: number;
  readonly plainPort: number;
}

/** A PoP in a process of its own. */
class PeerProcess {
  readonly #child: ChildProcess;

  constructor(number: number) {
    this.#child = fork(join(import.meta.dirname, 'replicate-peer.ts'), [`${number}`]);
  }

  next<T>(): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#child.once('exit', reject);
      this.#child.once('message', (message: { value: T }) => {
        this.#child.off('exit', reject);
        resolve(message.value);
      });
    });
  }

  order<N extends keyof Orders>(name: N, ...values: Parameters<Orders[N]>): ReturnType<Orders[N]> {
    this.#child.send([name, ...values]);
    return this.next() as ReturnType<Orders[N]>;
  }

  close(): void {
    this.#child.disconnect();
  }
}

/** Rate of one transfer (MB/s), and CPU seconds per GB at both ends. */
interface Sample {
  readonly rate: number;
  readonly receiver: number;
  readonly sender: number;
}

export async function run(_options: { json: boolean }) {
  const [sender, receiver] = [new PeerProcess(1), new PeerProcess(2)];
  try {
    const [from, to] = await Promise.all([sender.next<Peer>(), receiver.next<Peer>()]);
    await sender.order('admit', to.pop, to.fingerprint, to.port);
    await receiver.order('admit', from.pop, from.fingerprint, from.port);
    const manifest = await sender.order('content', CONTENT_BYTES);
    const fetch = async () => {
      const token = await sender.order('permit', to.pop, manifest.hash);
      await receiver.order('fetch', from.pop, token, manifest);
    };
    const plain = () => receiver.order('plain', from.plainPort);
    const measure = async (transfer: () => Promise<void>): Promise<Sample> => {
      const before = [await receiver.order('cpu'), await sender.order('cpu')] as const;
      const began = performance.now();
      await transfer();
      const rate = Math.round(CONTENT_BYTES / 1000 / (performance.now() - began));
      const perGB = (seconds: number) => Number(((seconds / CONTENT_BYTES) * 1e9).toFixed(2));
      const cpu = [await receiver.order('cpu'), await sender.order('cpu')] as const;
      return { rate, receiver: perGB(cpu[0] - before[0]), sender: perGB(cpu[1] - before[1]) };
    };
    // Warm up the JIT compiler.
    for (const warmUp of [fetch, plain, fetch, plain]) await warmUp();
    const samples: { readonly ours: Sample; readonly peer: Sample }[] = [];
    for (let round = 0; round < ROUNDS; round += 1)
      samples.push({ ours: await measure(fetch), peer: await measure(plain) });
    const latency = await latencies(receiver, fetch);
    const objects = await smallObjects(sender, receiver);
    const of = (who: 'ours' | 'peer', what: keyof Sample) => median(samples.map((one) => one[who][what]));
    const cpu = (who: 'ours' | 'peer') => ({ receiver: of(who, 'receiver'), sender: of(who, 'sender') });
    const result = {
      name: 'replicate',
      unit: 'MB/s',
      ours: of('ours', 'rate'),
      peer: of('peer', 'rate'),
      ratio: median(samples.map(({ ours, peer }) => ours.rate / peer.rate)),
      runs: samples.map(({ ours }) => ours.rate),
      peerRuns: samples.map(({ peer }) => peer.rate),
      cpuSecondsPerGB: cpu('ours'),
      peerCpuSecondsPerGB: cpu('peer'),
      latency,
      objects,
    };
    say(`CPU s/GB: receiver ${result.cpuSecondsPerGB.receiver}, sender ${result.cpuSecondsPerGB.sender}`);
    say(`median latency of hits: idle ${latency.idleMs} ms, during a transfer ${latency.busyMs} ms`);
    say(`objects of 1 to 10 KB: ${objects.ours}/s, tar over TLS ${objects.peer}/s, ratio ${objects.ratio}`);
    return result;
  } finally {
    sender.close();
    receiver.close();
  }
}

/** Measures small responses copied per second, compared with tar over TLS. */
async function smallObjects(sender: PeerProcess, receiver: PeerProcess) {
  const { privateKey } = generateKeyPairSync('ed25519');
  const operatorKey = privateKey.export({ format: 'pem', type: 'pkcs8' }).toString();
  await receiver.order('join', operatorKey, await sender.order('join', operatorKey, []));
  await sender.order('createObjects', OBJECTS);
  const port = await sender.order('serveTar');
  const rate = async (transfer: () => Promise<void>) => {
    const began = performance.now();
    await transfer();
    return Math.round((OBJECTS * 1000) / (performance.now() - began));
  };
  const rounds: { readonly ours: number; readonly peer: number }[] = [];
  for (let round = 0; round < OBJECT_ROUNDS; round += 1)
    rounds.push({
      ours: await rate(() => receiver.order('fetchObjects', OBJECTS)),
      peer: await rate(() => receiver.order('receiveTar', port)),
    });
  return {
    ours: median(rounds.map(({ ours }) => ours)),
    peer: median(rounds.map(({ peer }) => peer)),
    ratio: Number(median(rounds.map(({ ours, peer }) => ours / peer)).toFixed(2)),
  };
}

/** Measures the median latency of small hits at the receiving PoP, alternately idle and during transfers. */
async function latencies(receiver: PeerProcess, fetch: () => Promise<void>) {
  const origin = createServer((_, response) => {
    response.writeHead(200, { 'cache-control': 'max-age=3600' }).end(Buffer.alloc(1_000, 'a'));
  });
  await new Promise<void>((resolve) => origin.listen(0, '127.0.0.1', resolve));
  const port = await receiver.order('edge', `http://127.0.0.1:${(origin.address() as AddressInfo).port}`);
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  const request = () =>
    new Promise<number>((resolve, reject) => {
      const began = performance.now();
      get({ port, host: '127.0.0.1', path: '/hit', agent }, (response) => {
        response.resume().on('end', () => resolve(performance.now() - began));
      }).on('error', reject);
    });
  const sample = async () => {
    const times: number[] = [];
    for (let count = 0; count < REQUESTS; count += 1) times.push(await request());
    return median(times);
  };
  await sample();
  const rounds: { readonly idle: number; readonly busy: number }[] = [];
  for (let round = 0; round < ROUNDS; round += 1) {
    const idle = await sample();
    let isOver = false;
    const fetching = (async () => {
      while (!isOver) await fetch();
    })();
    const busy = await sample();
    isOver = true;
    await fetching;
    rounds.push({ idle, busy });
  }
  agent.destroy();
  origin.close();
  const round = (value: number) => Number(value.toFixed(3));
  return {
    idleMs: round(median(rounds.map(({ idle }) => idle))),
    busyMs: round(median(rounds.map(({ busy }) => busy))),
    ratio: round(median(rounds.map(({ idle, busy }) => busy / idle))),
  };
}
