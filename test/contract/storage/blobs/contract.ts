import { randomBytes } from 'node:crypto';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { BlobHash } from '../../../../protocol/core/ids.ts';
import type { ChunkRequest } from '../../../../protocol/core/ports/blobs.ts';
import {
  type BlobAssembler,
  type Blobs,
  blobHashOf,
  CHUNK_BYTES,
  chunkHashOf,
  type Manifest,
  PIECE_BYTES,
} from '../../../../protocol/core/ports/blobs.ts';

/** A store under test, and a way to open the same one again as after a restart. */
export interface BlobsUnderTest {
  open(): Promise<Blobs>;
  /** Verifies and writes a chunk as a transfer does. */
  write(chunk: ChunkRequest, bytes: Uint8Array): Promise<void>;
  clean(): Promise<void>;
}

export function manifestOf(bytes: Uint8Array): Manifest {
  const chunks: BlobHash[] = [];
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES)
    chunks.push(chunkHashOf(bytes.subarray(at, at + CHUNK_BYTES)));
  return { hash: blobHashOf(bytes.length, chunks), size: bytes.length, chunks };
}

export const chunkOf = (bytes: Uint8Array, index: number): Uint8Array =>
  bytes.subarray(index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES);

export async function collect(pieces: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const parts: Uint8Array[] = [];
  for await (const piece of pieces) parts.push(piece);
  return Buffer.concat(parts);
}

/** Declares the tests that every implementation of the `Blobs` port must pass. */
export function blobsContract(name: string, prepare: () => Promise<BlobsUnderTest>): void {
  describe(`Blobs contract: ${name}`, () => {
    let under: BlobsUnderTest;
    let blobs: Blobs;
    beforeEach(async () => {
      under = await prepare();
      blobs = await under.open();
    });
    afterEach(async () => {
      await blobs.close();
      await under.clean();
    });
    /** Writes a chunk and reports it to the assembler. */
    const write = async (assembler: BlobAssembler, index: number, bytes: Uint8Array): Promise<void> => {
      await under.write(assembler.request(index), bytes);
      assembler.written(index);
    };
    const sizes = [0, 1, 10_000, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES + 17];

    it.each(sizes)('returns a blob of %i bytes by its hash, before and after a restart', async (size) => {
      const bytes = randomBytes(size);
      const hash = await blobs.put(bytes);
      expect(hash).toBe(manifestOf(bytes).hash);
      for (let round = 0; round < 2; round++) {
        expect(blobs.has(hash)).toBe(true);
        expect(blobs.size(hash)).toBe(size);
        expect((await collect(blobs.read(hash))).equals(bytes)).toBe(true);
        expect(await blobs.chunkHashes(hash)).toEqual(manifestOf(bytes).chunks);
        await blobs.close();
        blobs = await under.open();
      }
    });

    it('reads any range, in pieces of limited length', async () => {
      const bytes = randomBytes(2 * CHUNK_BYTES + 999);
      const hash = await blobs.put(bytes);
      const cuts = [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES, bytes.length];
      for (const start of cuts)
        for (const end of cuts) {
          const pieces: Uint8Array[] = [];
          for await (const piece of blobs.read(hash, start, end)) pieces.push(piece);
          expect(pieces.every((piece) => piece.length <= PIECE_BYTES)).toBe(true);
          expect(Buffer.concat(pieces).equals(bytes.subarray(start, Math.max(start, end)))).toBe(true);
        }
    });

    it('stores a blob that is streamed in pieces of any size', async () => {
      const bytes = randomBytes(2 * CHUNK_BYTES + 5);
      const writer = await blobs.create();
      for (let at = 0, step = 1; at < bytes.length; at += step, step = (step * 7) % 100_003)
        await writer.write(bytes.subarray(at, at + step));
      const stored = await writer.finish();
      expect(stored).toEqual({ ...manifestOf(bytes) });
      expect((await collect(blobs.read(stored.hash))).equals(bytes)).toBe(true);
    });

    it('leaves nothing behind when a writer is aborted', async () => {
      const writer = await blobs.create();
      await writer.write(randomBytes(CHUNK_BYTES + 1));
      await writer.abort();
      expect(blobs.usage().contents).toBe(0);
      expect(blobs.usage().diskBytes).toBe(0);
    });

    it('keeps one copy of a blob that is stored twice concurrently', async () => {
      const bytes = randomBytes(5000);
      const [first, second] = await Promise.all([blobs.put(bytes), blobs.put(bytes)]);
      expect(first).toBe(second);
      expect(blobs.usage().contents).toBe(1);
      const before = blobs.usage().diskBytes;
      await blobs.put(bytes);
      expect(blobs.usage().diskBytes).toBe(before);
    });

    it('deletes a blob and can store it again', async () => {
      const bytes = randomBytes(5000);
      const hash = await blobs.put(bytes);
      await Promise.all([blobs.delete(hash), blobs.put(bytes)]);
      await blobs.delete(hash);
      expect(blobs.has(hash)).toBe(false);
      expect(blobs.peek(hash)).toBeUndefined();
      await expect(collect(blobs.read(hash))).rejects.toMatchObject({ code: 'CONTENT_MISSING' });
      expect(blobs.usage()).toMatchObject({ contents: 0, diskBytes: 0, memoryBytes: 0 });
      expect(await blobs.put(bytes)).toBe(hash);
      expect((await collect(blobs.read(hash))).equals(bytes)).toBe(true);
    });

    it('completes a read in progress when the blob is deleted', async () => {
      const bytes = randomBytes(4 * CHUNK_BYTES);
      const hash = await blobs.put(bytes);
      const reader = blobs.read(hash)[Symbol.asyncIterator]();
      const parts = [(await reader.next()).value as Uint8Array];
      await blobs.delete(hash);
      for (let next = await reader.next(); !next.done; next = await reader.next()) parts.push(next.value);
      expect(Buffer.concat(parts).equals(bytes)).toBe(true);
    });

    it('caches a blob in memory after repeated reads', async () => {
      const bytes = randomBytes(CHUNK_BYTES * 2);
      const hash = await blobs.put(bytes);
      for (let reads = 0; reads < 2; reads += 1) await collect(blobs.read(hash));
      expect(Buffer.from(blobs.peek(hash) ?? []).equals(bytes)).toBe(true);
      expect((await collect(blobs.read(hash))).equals(bytes)).toBe(true);
    });

    it('assembles a blob from chunks in any order', async () => {
      const bytes = randomBytes(3 * CHUNK_BYTES + 100);
      const manifest = manifestOf(bytes);
      const assembler = await blobs.resume(manifest);
      expect(assembler.missing()).toEqual([0, 1, 2, 3]);
      for (const index of [2, 0, 3, 1]) await write(assembler, index, chunkOf(bytes, index));
      expect(blobs.has(manifest.hash)).toBe(false);
      await assembler.finish();
      expect((await collect(blobs.read(manifest.hash))).equals(bytes)).toBe(true);
      expect((await blobs.resume(manifest)).missing()).toEqual([]);
    });

    it('rejects a chunk that does not match the manifest, and stays usable', async () => {
      const bytes = randomBytes(CHUNK_BYTES + 10);
      const manifest = manifestOf(bytes);
      const assembler = await blobs.resume(manifest);
      const wrong = Buffer.from(chunkOf(bytes, 0));
      wrong[17] = wrong[17]! ^ 1;
      await expect(write(assembler, 0, wrong)).rejects.toMatchObject({ code: 'CONTENT_MISMATCH' });
      await expect(write(assembler, 0, chunkOf(bytes, 1))).rejects.toMatchObject({
        code: 'CONTENT_MISMATCH',
      });
      await expect(assembler.finish()).rejects.toMatchObject({ code: 'CONTENT_MISSING' });
      await write(assembler, 1, chunkOf(bytes, 1));
      await write(assembler, 0, chunkOf(bytes, 0));
      await assembler.finish();
      expect(blobs.has(manifest.hash)).toBe(true);
    });

    it.each([100, CHUNK_BYTES])(
      'reads each chunk as soon as it is written, the last one of %i bytes',
      async (more) => {
        const bytes = randomBytes(2 * CHUNK_BYTES + more);
        const manifest = manifestOf(bytes);
        const assembler = await blobs.resume(manifest);
        const read: Buffer[] = [];
        const reading = (async () => {
          for await (const piece of blobs.read(manifest.hash, 7)) read.push(Buffer.from(piece));
        })();
        await write(assembler, 1, chunkOf(bytes, 1));
        await write(assembler, 0, chunkOf(bytes, 0));
        while (Buffer.concat(read).length < 2 * CHUNK_BYTES - 7)
          await new Promise((resolve) => setTimeout(resolve, 1));
        expect(blobs.has(manifest.hash)).toBe(false);
        await write(assembler, 2, chunkOf(bytes, 2));
        await assembler.finish();
        await reading;
        expect(Buffer.concat(read).equals(bytes.subarray(7))).toBe(true);
      },
    );

    it('fails the readers of a partial blob when it is aborted', async () => {
      const bytes = randomBytes(2 * CHUNK_BYTES);
      const manifest = manifestOf(bytes);
      const assembler = await blobs.resume(manifest);
      await write(assembler, 0, chunkOf(bytes, 0));
      const reading = expect(collect(blobs.read(manifest.hash))).rejects.toMatchObject({
        code: 'CONTENT_MISSING',
      });
      await new Promise((resolve) => setTimeout(resolve, 10));
      await assembler.abort();
      await reading;
    });

    it('resumes after a restart with the chunks that were written', async () => {
      const bytes = randomBytes(4 * CHUNK_BYTES + 3);
      const manifest = manifestOf(bytes);
      const first = await blobs.resume(manifest);
      await write(first, 0, chunkOf(bytes, 0));
      await write(first, 2, chunkOf(bytes, 2));
      await blobs.close();
      blobs = await under.open();
      expect(blobs.usage().contents).toBe(0);
      const second = await blobs.resume(manifest);
      expect(second.missing()).toEqual([1, 3, 4]);
      for (const index of second.missing()) await write(second, index, chunkOf(bytes, index));
      await second.finish();
      expect((await collect(blobs.read(manifest.hash))).equals(bytes)).toBe(true);
    });

    it('keeps a shared assembler open, also for its readers, when one of two callers aborts', async () => {
      const bytes = randomBytes(2 * CHUNK_BYTES);
      const manifest = manifestOf(bytes);
      const [one, two] = [await blobs.resume(manifest), await blobs.resume(manifest)];
      await write(one, 0, chunkOf(bytes, 0));
      const read = collect(blobs.read(manifest.hash));
      await one.abort();
      await one.abort();
      for (const index of two.missing()) await write(two, index, chunkOf(bytes, index));
      await two.finish();
      expect((await read).equals(bytes)).toBe(true);
    });

    it('takes the chunk of one caller after another has finished their shared assembler', async () => {
      const bytes = randomBytes(1_000);
      const manifest = manifestOf(bytes);
      const [one, two] = [await blobs.resume(manifest), await blobs.resume(manifest)];
      for (const assembler of [one, two]) {
        await write(assembler, 0, bytes);
        await assembler.finish();
      }
      expect((await collect(blobs.read(manifest.hash))).equals(bytes)).toBe(true);
    });

    it('resumes a blob while its previous assembler is still aborting', async () => {
      const bytes = randomBytes(2 * CHUNK_BYTES);
      const manifest = manifestOf(bytes);
      const one = await blobs.resume(manifest);
      await write(one, 0, chunkOf(bytes, 0));
      const ended = one.abort();
      const two = await blobs.resume(manifest);
      await ended;
      expect(two.missing()).toEqual([1]);
      await write(two, 1, chunkOf(bytes, 1));
      await two.finish();
      expect((await collect(blobs.read(manifest.hash))).equals(bytes)).toBe(true);
    });

    it('rejects inconsistent and oversized manifests', async () => {
      const manifest = manifestOf(randomBytes(CHUNK_BYTES + 10));
      const [first, second] = manifest.chunks as [BlobHash, BlobHash];
      for (const bad of [
        { ...manifest, size: manifest.size + CHUNK_BYTES },
        { ...manifest, size: manifest.size - 7 },
        { ...manifest, chunks: [second, first] },
        { ...manifest, chunks: [first, first] },
        { ...manifest, hash: first },
        { ...manifest, chunks: manifest.chunks.slice(1) },
        { ...manifest, hash: 'zz' as BlobHash },
        { ...manifest, size: -1, chunks: [] },
        { ...manifest, size: 0.5 },
      ])
        await expect(blobs.resume(bad)).rejects.toMatchObject({ code: 'CONTENT_MISMATCH' });
      const huge = { ...manifest, size: Number.MAX_SAFE_INTEGER };
      await expect(blobs.resume(huge)).rejects.toMatchObject({ code: 'CONTENT_TOO_LARGE' });
    });
  });
}
