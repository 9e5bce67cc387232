import { hash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';
import type { DataSet } from './catalogue.ts';

/** The server gave no response, so further downloads would fail too. */
export class OfflineError extends Error {}

export interface Target {
  readonly folder: string;
  /** The URL to which the paths of the sources are appended. */
  readonly mirror: string;
  progress(line: string): void;
}

async function download(url: URL): Promise<Buffer> {
  const response = await fetch(url).catch(({ cause, message }: Error & { cause?: NodeJS.ErrnoException }) => {
    throw new OfflineError(
      `cannot reach ${url.host} (${cause?.code ?? message}). Check the connection, and run the command again. Behind a proxy, set HTTPS_PROXY and NODE_USE_ENV_PROXY=1.`,
    );
  });
  const body = await response.arrayBuffer().catch(() => {
    throw new Error(`the download of ${url} broke off; run the command again`);
  });
  if (!response.ok) throw new Error(`${url} has status ${response.status}`);
  return Buffer.from(body);
}

function verdictOf({ sha256, deviation }: DataSet, content: Buffer, remedy: string): string {
  const actual = hash('sha256', content);
  if (actual === sha256) return 'its checksum is that of the published data';
  if (deviation) return `NOT the published data, so figures will differ: ${deviation}`;
  throw new Error(`its SHA-256 is ${actual}, but should be ${sha256}; ${remedy}`);
}

/** Fetches, converts and checks a data set, or only checks it if the folder has it. Returns the outcome in words. */
export async function install(set: DataSet, { folder, mirror, progress }: Target): Promise<string> {
  const path = join(folder, set.file);
  const isPacked = path.endsWith('.gz');
  if (existsSync(path)) {
    const stored = readFileSync(path);
    return `present; ${verdictOf(set, isPacked ? gunzipSync(stored) : stored, 'delete the file to fetch it again')}`;
  }
  mkdirSync(folder, { recursive: true });
  const sources: Buffer[] = [];
  for (const source of set.sources) {
    progress(`${set.file}: fetching ${sources.length + 1} of ${set.sources.length}`);
    sources.push(await download(new URL(`${mirror.replace(/\/$/, '')}/${source}`)));
  }
  const content = set.convert?.(sources) ?? Buffer.concat(sources);
  const verdict = verdictOf(set, content, 'nothing was saved');
  // A benchmark must not find half a file after an interruption.
  writeFileSync(`${path}.part`, isPacked ? gzipSync(content) : content);
  renameSync(`${path}.part`, path);
  return `fetched; ${verdict}`;
}
