import { createHash } from 'node:crypto';
import * as v from 'valibot';
import { decode, encode } from '../../core/wire/codec.ts';
import { branded } from '../../core/wire/packing.ts';
import { bytes, sha256, text, uint } from '../../core/wire/schemas.ts';

declare const brand: unique symbol;
/** SHA-256 of a cluster's identity, 64 lower-case hex digits. */
export type Genesis = string & { readonly [brand]: 'Genesis' };

/** The properties that identify a cluster. */
export interface Cluster {
  /** The operator's Ed25519 public key, 32 raw bytes. */
  readonly operatorKey: Uint8Array;
  /** For display, at most 64 characters. */
  readonly name: string;
  /** Rises when the operator creates the cluster again, after its quorum was lost permanently. */
  readonly generation: number;
}

/** The values that verify documents of the operator. */
export interface TrustAnchor {
  /** The public key, 32 raw bytes. */
  readonly operatorKey: Uint8Array;
  readonly genesis: Genesis;
}

const DOMAIN = 'presage/genesis/1\0';
const SCHEMA = v.strictTuple([v.literal(1), bytes(32, 32), text(64, 1), uint(0xffff_ffff)]);

export function genesisOf(cluster: Cluster): Genesis {
  return createHash('sha256').update(DOMAIN).update(encodeCluster(cluster)).digest('hex') as Genesis;
}

/** The first eight bytes of the genesis, 16 hex digits: the suffix of gossip topics. */
export const genesis8 = (genesis: Genesis): string => genesis.slice(0, 16);

export function encodeCluster(cluster: Cluster): Uint8Array {
  return encode([1, cluster.operatorKey, cluster.name, cluster.generation]);
}

/** Throws `WIRE_*`. */
export function decodeCluster(encoded: Uint8Array): Cluster {
  const [, operatorKey, name, generation] = decode(encoded, {
    name: 'cluster',
    maxBytes: 512,
    depth: 1,
    elements: 5,
    schema: SCHEMA,
  });
  return { operatorKey, name, generation };
}

/** A genesis on the wire: 32 bytes. */
export const genesisSchema = branded<Genesis>(sha256);
export const genesisBytes = (genesis: Genesis): Uint8Array => Uint8Array.fromHex(genesis);
