import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { isHit } from '../../../../node/cli/demo/cluster/clients.ts';
import { network } from '../../../../node/cli/demo/cluster/resolver.ts';
import {
  bodyOf,
  ExpectedContent,
  etagOf,
  sha256,
  versionOfEtag,
} from '../../../../node/cli/demo/load/content.ts';

const file = (size: number, type = 'image/png') => ({
  path: '/a/b.png',
  size,
  type,
  tags: [],
  maxAgeS: 60,
});

describe('Demo content', () => {
  it('generates a deterministic body of the file’s size', () => {
    fc.assert(
      fc.property(
        fc.integer({ min: 1, max: 100_000 }),
        fc.constantFrom('text/html', 'image/png'),
        (size, type) => {
          const body = bodyOf(file(size, type), 1);
          expect(body).toHaveLength(size);
          expect(body.equals(bodyOf(file(size, type), 1))).toBe(true);
        },
      ),
      { numRuns: 30 },
    );
  });

  it('differs between versions and paths, also in the smallest files', () => {
    expect(bodyOf(file(64), 1).equals(bodyOf(file(64), 2))).toBe(false);
    expect(bodyOf(file(64), 1).equals(bodyOf({ ...file(64), path: '/a/c.png' }, 1))).toBe(false);
  });

  it('generates compressible text and incompressible images', async () => {
    const { zstdCompressSync } = await import('node:zlib');
    expect(zstdCompressSync(bodyOf(file(16_000, 'text/html'), 1)).length).toBeLessThan(8_000);
    expect(zstdCompressSync(bodyOf(file(16_000), 1)).length).toBeGreaterThan(15_900);
  });

  it('encodes the version in the entity tag', () => {
    expect(versionOfEtag(etagOf('/a', 17))).toBe(17);
    expect(versionOfEtag(`W/${etagOf('/a', 3)}`)).toBe(3);
    for (const other of [undefined, '', '"x"', '"v-1-00000000"'])
      expect(versionOfEtag(other)).toBeUndefined();
  });

  it('provides the expected hash of each version', () => {
    const expected = new ExpectedContent(new Map([['/a/b.png', file(500)]]));
    expect(expected.hash('/a/b.png', 2)).toBe(sha256(bodyOf(file(500), 2)));
    expect(expected.hash('/nowhere', 1)).toBeUndefined();
  });
});

describe('isHit', () => {
  it('reads only the member of the responding PoP', () => {
    expect(['"a";fwd=miss, "b"; hit', '"a";hit, "b";fwd=miss', ''].map(isHit)).toEqual([true, false, false]);
  });
});

describe('network', () => {
  it('masks an address at any prefix length', () => {
    expect(network('127.103.77.9', 24)).toBe('127.103.77.0');
    expect(network('127.103.77.9', 16)).toBe('127.103.0.0');
    expect(network('127.103.77.9', 18)).toBe('127.103.64.0');
    expect(network('127.103.77.9', 0)).toBe('0.0.0.0');
    expect(network('127.103.77.9', 32)).toBe('127.103.77.9');
  });
});
