import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash, Key16, PopId, ResourceKey, SiteId } from '../../../protocol/core/ids.ts';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import {
  adjustTimes,
  NAME_PROTOCOL,
  REPLICA_OFFER,
  REPLICA_PROTOCOL,
} from '../../../protocol/replication/messages.ts';
import { SIGNATURE } from '../../support/signatures.ts';

const hex = (length: number) =>
  fc.uint8Array({ minLength: length, maxLength: length }).map((b) => Buffer.from(b).toString('hex'));
const key16 = hex(16).map((h) => h as Key16);
const hash = hex(32).map((h) => h as BlobHash);
const pop = fc.constant(`12D3KooW${'a'.repeat(44)}` as PopId);

const replica: fc.Arbitrary<Replica> = fc.record({
  key: fc.string({ minLength: 1, maxLength: 80 }).map((s) => s as ResourceKey),
  key16,
  site: fc.string({ minLength: 1, maxLength: 20 }).map((s) => s as SiteId),
  variant: fc.string({ maxLength: 40 }),
  status: fc.constantFrom(200, 204, 301, 404, 599),
  headers: fc.array(
    fc.tuple(
      fc.stringMatching(/^x-[!#-'*+.^_`|~0-9a-z-]{1,20}$/),
      fc.stringMatching(/^[\t -~\x80-\xff]{0,40}$/),
    ),
    {
      maxLength: 8,
    },
  ),
  content: hash,
  size: fc.integer({ min: 0, max: 4_000_000 }),
  requestedAt: fc.integer({ min: 1e12, max: 2e12 }),
  receivedAt: fc.integer({ min: 1e12, max: 2e12 }),
  fence: fc.nat(1e9).chain((seq) => pop.map((issuer) => new Map([[issuer, seq]]))),
  tags: fc.array(fc.string({ minLength: 1, maxLength: 20 }), { maxLength: 4 }),
  version: fc.record({ time: fc.nat(2 ** 45), counter: fc.nat(1000), pop }),
  source: fc.constant('client' as const),
  group: fc.constant(0),
  rules: fc.constant(0),
});

const mismatch = expect.objectContaining({ code: 'WIRE_SCHEMA' });

describe('Replica message codec', () => {
  it('rejects a huge size without allocating its chunk list', () => {
    const offer: Replica = {
      key: 'a/b' as ResourceKey,
      key16: '0'.repeat(32) as Key16,
      site: 's' as SiteId,
      variant: '',
      status: 200,
      headers: [],
      content: '0'.repeat(64) as BlobHash,
      size: Number.MAX_SAFE_INTEGER,
      tags: [],
      requestedAt: 1,
      receivedAt: 1,
      fence: new Map(),
      source: 'client',
      group: 0,
      rules: 0,
      version: { time: 1, counter: 0, pop: `12D3KooW${'a'.repeat(44)}` as PopId },
    };
    const wire = REPLICA_OFFER.encode({
      sentAt: 1,
      replica: offer,
      chunks: [],
      body: 'token',
      signature: SIGNATURE,
      receivers: [],
    });
    expect(() => REPLICA_OFFER.decode(wire)).toThrow(mismatch);
  });

  it('round-trips a replica and preserves its age when clocks differ', () => {
    fc.assert(
      fc.property(
        replica,
        fc.array(hash, { minLength: 4, maxLength: 4 }),
        fc.integer({ min: -1e9, max: 1e9 }),
        (value, names, skew) => {
          const chunks = names.slice(0, Math.ceil(value.size / CHUNK_BYTES));
          const sentAt = 1_700_000_000_000;
          const wire = REPLICA_OFFER.encode({
            sentAt,
            replica: value,
            chunks,
            body: 'token',
            signature: SIGNATURE,
            receivers: [],
          });
          const offered = REPLICA_OFFER.decode(wire);
          const { key16: _key16, source: _source, ...rest } = value;
          expect(offered && adjustTimes(offered, sentAt + skew)).toEqual({
            sentAt: sentAt + skew,
            replica: { ...rest, requestedAt: value.requestedAt + skew, receivedAt: value.receivedAt + skew },
            chunks,
            body: 'token',
            signature: SIGNATURE,
            receivers: [],
          });
        },
      ),
    );
  });

  it('rejects an offer whose chunk count does not match its size', () => {
    fc.assert(
      fc.property(replica, hash, (value, name) => {
        const chunks = Array.from({ length: Math.ceil(value.size / CHUNK_BYTES) + 1 }, () => name);
        const wire = REPLICA_OFFER.encode({
          sentAt: 0,
          replica: value,
          chunks,
          body: 'token',
          signature: SIGNATURE,
          receivers: [],
        });
        expect(() => REPLICA_OFFER.decode(wire)).toThrow(mismatch);
      }),
    );
  });

  it('round-trips requests and names', () => {
    fc.assert(
      fc.property(
        key16,
        fc.option(fc.nat(1e6), { nil: undefined }),
        fc.option(fc.string({ maxLength: 20 }), { nil: undefined }),
        (key, damaged, variant) => {
          const fetchOnBehalf = { key: 'a/b' as ResourceKey, site: 's' as SiteId };
          const request = { key16: key, variant, fetchOnBehalf, damaged, arriving: true, maxAgeMs: 8_000 };
          expect(REPLICA_PROTOCOL.request.decode(REPLICA_PROTOCOL.request.encode([request]))).toEqual([
            request,
          ]);
          expect(
            NAME_PROTOCOL.reply.decode(NAME_PROTOCOL.reply.encode([[key, 'a/b' as ResourceKey]])),
          ).toEqual([[key, 'a/b']]);
        },
      ),
    );
  });

  it('throws only coded errors for random bytes', () => {
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), (input) => {
        for (const read of [
          REPLICA_PROTOCOL.request.decode,
          NAME_PROTOCOL.request.decode,
          NAME_PROTOCOL.reply.decode,
        ]) {
          try {
            read(input);
          } catch (error) {
            expect((error as PresageError).code).toMatch(/^WIRE_/);
          }
        }
        try {
          REPLICA_OFFER.decode(input);
        } catch (error) {
          expect(error).toBeInstanceOf(PresageError);
        }
      }),
    );
  });
});
