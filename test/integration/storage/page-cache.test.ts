import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { readPathIfCached } from '../../../node/platform/page-cache.ts';
import { readPart } from '../../../node/storage/blobs/read-part.ts';
import { DiskCalls } from '../../../node/storage/disks/calls.ts';

const calls = new DiskCalls('disk', 4);
// Unlike /tmp, this directory is on a disk on nearly every system.
const directory = mkdtempSync('/var/tmp/presage-');
const path = join(directory, 'file');
const content = randomBytes(100_000);
writeFileSync(path, content, { flush: true });
afterAll(() => rmSync(directory, { recursive: true }));

describe.runIf(process.platform === 'linux')('A read of a part of a file', () => {
  it('returns the same bytes with and without the page cache', async () => {
    for (let round = 0; round < 20; round += 1) {
      if (round % 2 === 1) execFileSync('dd', [`if=${path}`, 'iflag=nocache', 'count=0', 'status=none']);
      expect(
        (await readPart(calls, path, round, 70_000)).equals(content.subarray(round, round + 70_000)),
      ).toBe(true);
    }
  });

  it('is left to the thread pool if it cannot be completed, and keeps no file open', async () => {
    const open = readdirSync('/proc/self/fd').length;
    for (let round = 0; round < 50; round += 1) {
      expect(readPathIfCached(path, Buffer.alloc(2), content.length - 1)).toBe(false);
      expect(readPathIfCached(`${path}.missing`, Buffer.alloc(1), 0)).toBe(false);
    }
    expect(readdirSync('/proc/self/fd').length).toBeLessThanOrEqual(open);
    expect(await readPart(calls, path, content.length - 1, 2)).toEqual(content.subarray(-1));
    await expect(readPart(calls, `${path}.missing`, 0, 1)).rejects.toMatchObject({ code: 'ENOENT' });
  });
});
