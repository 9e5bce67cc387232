import type { KeyObject } from 'node:crypto';
import { popIdOf } from '../../protocol/cluster/membership/pop-key.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Replica, ReplicaSignature } from '../../protocol/core/replica.ts';
import { signBatch } from '../../protocol/replication/provenance/signature.ts';

/** A signature that is well-formed but invalid, for tests of codecs and transfers. */
export const SIGNATURE: ReplicaSignature = {
  signer: `12D3KooW${'a'.repeat(44)}` as PopId,
  reliesOn: [],
  receivedAt: 1,
  path: new Uint8Array(32),
  bytes: new Uint8Array(64),
};

/** Signs a replica as if the owner of `key` had fetched it. */
export const signedWith = (key: KeyObject, replica: Omit<Replica, 'source'>): ReplicaSignature =>
  signBatch([{ signer: popIdOf(key), reliesOn: [], receivedAt: replica.receivedAt, replica }], key)[0]!;
