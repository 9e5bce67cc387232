import { rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { http, scratch, startDaemon } from '../daemon.ts';
import { bodyOf, startOrigin } from '../origin.ts';

const pathsOf = (name: string, count: number, bytes: number): string[] =>
  Array.from({ length: count }, (_, at) => `/${bytes}/${name}-${at}.bin`);

async function start(...flags: string[]) {
  const origin = await startOrigin();
  origin.sizeOf = (path) => Number(path.split('/')[1]);
  const pop = await startDaemon(scratch(onTestFinished), ['--origin', origin.url, ...flags]);
  onTestFinished(async () => {
    await pop.stop('SIGKILL');
    await origin.close();
  });
  /** Requests the paths, checks their bodies, and returns those that were not hits. */
  const missesOf = async (paths: readonly string[]): Promise<string[]> => {
    const misses: string[] = [];
    for (const path of paths) {
      const { body, headers } = await http({ url: `${pop.ready.http}${path}` });
      expect(body.equals(bodyOf(path, 1, origin.sizeOf(path))), path).toBe(true);
      if (!headers['cache-status']?.includes('; hit')) misses.push(path);
    }
    return misses;
  };
  return { pop, missesOf };
}

describe('The store of a running PoP', () => {
  it('serves every file and stores again after its folders were deleted', async () => {
    const { pop, missesOf } = await start('--http-threads', '2');
    const filesOf = (name: string) => [5_000, 100_000, 3_000_000].flatMap((bytes) => pathsOf(name, 2, bytes));
    await expect.poll(() => missesOf(filesOf('old'))).toEqual([]);
    const folders = ['blobs', 'responses'].map((name) => join(pop.dataDir, name));
    for (const folder of folders) rmSync(folder, { recursive: true });
    const all = [...filesOf('old'), ...filesOf('new')];
    await missesOf(all);
    await expect.poll(() => missesOf(all)).toEqual([]);
    expect(folders.map((folder) => statSync(folder).mode & 0o777)).toEqual([0o700, 0o700]);
  });
});
