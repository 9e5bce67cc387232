import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { request } from 'undici';
import { key16Of, type PopId, type ResourceKey } from '../../protocol/core/ids.ts';
import { rendezvous } from '../../protocol/core/math/rendezvous.ts';
import { startCluster } from '../e2e/cluster.ts';
import { type Daemon, http, until } from '../e2e/daemon.ts';
import { FileOrigin } from '../support/file-origin.ts';

export const HOST = 'video.example';
const SECRET = Buffer.alloc(32, 1);

/** Real daemons in front of an origin with ranges. */
export interface VideoCluster {
  readonly origin: FileOrigin;
  readonly originUrl: string;
  readonly pops: readonly [Daemon, Daemon, ...Daemon[]];
  readonly directory: string;
  /** Returns an unused path whose home PoP is the first one. */
  newPath(): string;
}

/** Runs `use` with a cluster. By default, a long epoch prevents copies because of demand. */
export async function withCluster<T>(
  count: number,
  {
    originHost,
    site = '',
    ...options
  }: Partial<Parameters<typeof startCluster>[2]> & { readonly originHost?: string },
  use: (cluster: VideoCluster) => Promise<T>,
): Promise<T> {
  const directory = mkdtempSync(join(tmpdir(), 'presage-'));
  const origin = new FileOrigin();
  const originUrl = await origin.listen(originHost);
  const cluster = await startCluster(directory, count, {
    waitsForPeers: true,
    origin: originUrl,
    epoch: '10m',
    founders: false,
    ...options,
    site: `secret = "${SECRET.toString('hex')}"\n${site}`,
  });
  const ids = cluster.pops.map(({ ready }) => ready.id as PopId);
  let paths = 0;
  const newPath = (): string => {
    const path = `/film-${paths++}/video.mp4`;
    return rendezvous(key16Of((HOST + path) as ResourceKey, SECRET), ids)[0] === ids[0] ? path : newPath();
  };
  try {
    await cluster.meshed();
    return await use({ origin, originUrl, directory, newPath, pops: cluster.pops as [Daemon, Daemon] });
  } catch (error) {
    for (const pop of cluster.pops)
      console.error(pop.ready.name, pop.process.exitCode, pop.log().slice(-1_000));
    throw error;
  } finally {
    await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
    origin.close();
    rmSync(directory, { recursive: true, force: true });
  }
}

export const open = (pop: Daemon, path: string, range?: string) =>
  request(`${pop.ready.http}${path}`, {
    headers: { host: HOST, ...(range && { range: `bytes=${range}` }) },
  });

/** Reads a file or a range, and returns Cache-Status. Throws unless the body is `expected`. */
export async function download(pop: Daemon, path: string, expected: Buffer, range?: string): Promise<string> {
  const { body, headers } = await open(pop, path, range);
  let at = 0;
  for await (const piece of body) {
    if (!expected.subarray(at, at + piece.length).equals(piece))
      throw new Error(`${path} is wrong after ${at} bytes`);
    at += piece.length;
  }
  if (at !== expected.length) throw new Error(`${path} ends after ${at} bytes`);
  return String(headers['cache-status']);
}

/** Returns the body bytes that a PoP has received from other PoPs. */
export const pulledBytes = (pop: Daemon): Promise<number> =>
  sumOf(pop, /^presage_pulled_bytes_total\S* (\d+)/gm);

/** Returns the bytes that parents have streamed to a PoP, with their framing. `pulledBytes` includes their bodies. */
export const streamedBytes = (pop: Daemon): Promise<number> =>
  sumOf(pop, /^presage_peer_bytes_total\{protocol="shield",direction="replies"\} (\d+)/gm);

async function sumOf({ dataDir }: Daemon, samples: RegExp): Promise<number> {
  const { text } = await http({ socketPath: join(dataDir, 'rpc.sock'), path: '/metrics' });
  return [...text.matchAll(samples)].reduce((sum, [, bytes]) => sum + Number(bytes), 0);
}

export const tagOf = (pop: Daemon, path: string) =>
  pop.rpc<{ storedSlices: number | null; replication: string }>('tag', { resource: HOST + path });

export async function untilStored(pops: readonly Daemon[], path: string, slices: number): Promise<void> {
  for (const pop of pops)
    await until(
      `${pop.ready.name} stores ${slices} slices`,
      async () => ((await tagOf(pop, path)).storedSlices ?? 0) >= slices,
      300_000,
    );
}
