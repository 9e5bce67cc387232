import { createCipheriv, hash } from 'node:crypto';
import { Pool } from 'undici';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { forEachOf } from '../../../protocol/core/ports/waiting.ts';
import type { Daemon } from '../../e2e/daemon.ts';
import { presage } from '../../support/command.ts';
import { type FileOrigin, MIB } from '../../support/file-origin.ts';

export const HOST = 'cdn.test';
export const BASE = `http://${HOST}/v1/`;

export interface Published {
  readonly name: string;
  readonly body: Buffer;
  readonly sha256: string;
}

/** Returns sizes that add up to `bytes`: mostly small files, some of a few chunks, and a quarter in sliced ones. */
export function sizesOf(files: number, bytes: number): number[] {
  const large = Math.max(1, Math.round(bytes / 4 / (128 * MIB)));
  const weights = Array.from(
    { length: files - large },
    (_, index) => 1 / ((((index * 7919) % files) + 1) / files) ** 0.6,
  );
  const total = weights.reduce((sum, weight) => sum + weight, 0);
  const sizes = weights.map((weight) => Math.floor((0.75 * bytes * weight) / total));
  const rest = bytes - sizes.reduce((sum, size) => sum + size, 0);
  for (let index = 0; index < large; index += 1)
    sizes.splice(Math.floor(((index + 0.5) * files) / large), 0, Math.floor((rest + index) / large));
  return sizes;
}

/** Publishes files below `BASE`. They are views of one buffer, each at its own offset, so no two share a blob. */
export function publish(origin: FileOrigin, sizes: readonly number[], prefix = 'file'): Published[] {
  const key = hash('md5', prefix, 'buffer');
  const noise = createCipheriv('aes-128-ctr', key, key).update(
    Buffer.alloc(Math.max(...sizes) + sizes.length),
  );
  return sizes.map((size, index) => {
    const name = `${prefix}-${index}.bin`;
    const body = origin.put(`/v1/${name}`, noise.subarray(index, index + size));
    return { name, body, sha256: hash('sha256', body) };
  });
}

export const sumsOf = (files: readonly Published[]): string =>
  files.map(({ name, sha256 }) => `${sha256}  ${name}\n`).join('');

/** Runs `presage release` on a PoP, with `list` as standard input. */
export const preload = (pop: Daemon, args: readonly string[], list = '') =>
  presage(['release', ...args, '--data-dir', pop.dataDir], {
    stdin: (async function* () {
      yield Buffer.from(list);
    })(),
  });

/** Returns the state of the release that was changed last, if there is one. */
export async function progressOn(pop: Daemon): Promise<Result<'release.show'> | undefined> {
  const [newest] = (await pop.rpc<Result<'release.list'>>('release.list')).releases;
  return newest && pop.rpc('release.show', { id: newest.id });
}

/** Requests files from a PoP, and returns the names of those that were not hits with the right bytes. */
export async function missesOn(pop: Daemon, files: readonly Published[]): Promise<string[]> {
  const pool = new Pool(String(pop.ready.http));
  const misses: string[] = [];
  await forEachOf(files, 8, async ({ name, body }) => {
    const response = await pool.request({ method: 'GET', path: `/v1/${name}`, headers: { host: HOST } });
    let isRight = /; hit/.test(String(response.headers['cache-status']));
    let length = 0;
    for await (const piece of response.body) {
      isRight &&= body.subarray(length, length + piece.length).equals(piece);
      length += piece.length;
    }
    if (!isRight || length !== body.length) misses.push(name);
  }).finally(() => pool.close());
  return misses;
}
