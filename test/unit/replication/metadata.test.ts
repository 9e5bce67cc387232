import { describe, expect, it } from 'vitest';
import { REPLICA_RECORD } from '../../../actors/services/storage/tables.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { FIELDS_BYTES_MAX } from '../../../protocol/core/wire/http-metadata.ts';
import { REPLICA_OFFER } from '../../../protocol/replication/messages.ts';
import { replica } from '../../fuzz/targets/wire.ts';
import { HOSTILE_METADATA } from '../../support/hostile-metadata.ts';
import { SIGNATURE } from '../../support/signatures.ts';

const throughPeer = (sent: Replica) =>
  REPLICA_OFFER.decode(
    REPLICA_OFFER.encode({
      sentAt: 1,
      replica: sent,
      chunks: [sent.content],
      body: 'token',
      signature: SIGNATURE,
      receivers: [],
    }),
  );
function throughDisk(stored: Replica) {
  const record = REPLICA_RECORD.encode(stored);
  const decoded = REPLICA_RECORD.decode(record);
  expect(REPLICA_RECORD.decodeIntact(record)).toEqual(decoded);
  return decoded;
}
const refused = expect.objectContaining({ code: 'WIRE_SCHEMA' });
const { 'a cookie': cookie, ...unsendable } = HOSTILE_METADATA;

describe('Validation of replica metadata', () => {
  it.each(Object.entries(unsendable))('rejects %s from peers and from disk', (_, metadata) => {
    expect(() => throughPeer({ ...replica, ...metadata })).toThrow(refused);
    expect(() => throughDisk({ ...replica, ...metadata })).toThrow(PresageError);
  });

  it('rejects a cookie from peers but accepts it from disk', () => {
    expect(() => throughPeer({ ...replica, ...cookie })).toThrow(refused);
    expect(throughDisk({ ...replica, ...cookie }).headers).toEqual(cookie?.headers);
  });

  it('accepts header fields up to exactly the size limit for origins', () => {
    const filling = (bytes: number) => ({ ...replica, headers: [['x', 'ÿ'.repeat(bytes - 1)]] as const });
    expect(throughPeer(filling(FIELDS_BYTES_MAX))?.replica.headers).toHaveLength(1);
    expect(throughDisk(filling(FIELDS_BYTES_MAX)).headers).toHaveLength(1);
    expect(() => throughPeer(filling(FIELDS_BYTES_MAX + 1))).toThrow(refused);
    expect(() => throughDisk(filling(FIELDS_BYTES_MAX + 1))).toThrow(refused);
  });
});
