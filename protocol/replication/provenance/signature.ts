import { hash, type KeyObject } from 'node:crypto';
import { signBody, signedMessage, verifyByPop } from '../../cluster/membership/pop-key.ts';
import { BoundedMap } from '../../core/bounded-map.ts';
import type { Replica, ReplicaSignature } from '../../core/replica.ts';
import { record } from '../../core/wire/fields.ts';
import type { Wire } from '../../core/wire/packing.ts';
import { bytes, popId, rows, uint } from '../../core/wire/schemas.ts';

// Provenance. A content hash proves that a body is intact, but not that the origin sent it for this URL. Without more,
// one compromised PoP could poison all caches and stay unknown. So the PoP that fetches a response signs it.
//
// A fetches /app.js and signs its key, status, headers, content hash, purge fence and config hash. B pulls the replica
// and later offers it to C, which verifies A's signature. B cannot have changed any of these. If the operator revokes
// A, both stop trusting the replica (`trust.ts`).
//
// - A signature identifies a forger, but does not stop it from signing. `audits.ts` selects replicas to compare with
//   the origin, and a site's `verify` can demand the origin or a second PoP for each.
// - A PoP that revalidates a peer's replica names its sources in `reliesOn`, because a 304 does not prove the body.
// - Signatures are stored and exchanged between releases, so the encoding in `leafOf` must not change.

const DOMAIN = 'presage/provenance/1';
/** Maximum height of a hash tree. Each level adds 32 bytes to every signature of the batch. */
const HEIGHT_MAX = 6;
export const BATCH_MAX = 2 ** HEIGHT_MAX;
/** Maximum number of PoPs on which one replica depends, including its signer. */
export const SOURCES_MAX = 8;
const HASH_DIGITS = 64;
/** Number of verified batches that are remembered. */
const ROOTS_MAX = 4_096;

/** The signed properties of a replica. Its times are local to each PoP, so the signature has its own. */
export type SignedReplica = Omit<Replica, 'source' | 'requestedAt' | 'receivedAt'>;

/** A PoP's statement that the origin has sent or confirmed a replica. */
export interface Statement extends Pick<ReplicaSignature, 'signer' | 'reliesOn' | 'receivedAt'> {
  readonly replica: SignedReplica;
}

/** A signature in messages and on disk. */
export const signatureSchema: Wire<ReplicaSignature> = record({
  signer: popId,
  reliesOn: rows(popId, SOURCES_MAX - 1),
  receivedAt: uint(),
  path: bytes(32 * HEIGHT_MAX),
  bytes: bytes(64, 64),
});

/** A leaf is the hash of a JSON array, so it cannot pass for an inner node, which is the hash of hex digits. */
function leafOf({ signer, reliesOn, receivedAt, replica }: Statement): string {
  const { key16, site, variant, status, headers, content, size, fence, tags, version, configHash } = replica;
  // Without a config hash, the statement is that of releases without rules.
  const response = [
    key16,
    site,
    variant,
    status,
    headers,
    content,
    size,
    tags,
    ...(configHash ? [configHash] : []),
  ];
  const stamp = [version.time, version.counter, version.pop];
  return hash('sha256', JSON.stringify([signer, reliesOn, receivedAt, response, [...fence], stamp]));
}

/** Children are sorted, so that a path needs no directions. */
const parentOf = (a: string, b: string): string => hash('sha256', a < b ? a + b : b + a);

interface Leaf {
  readonly statement: Statement;
  path: string;
}

/** Returns the root of a hash tree (Merkle 1987), and completes the path of each leaf. */
function buildTree(leaves: readonly Leaf[]): string {
  const [first, second] = leaves;
  if (!first) throw new RangeError('a hash tree needs a leaf');
  if (!second) return leafOf(first.statement);
  const [left, right] = [leaves.slice(0, leaves.length >> 1), leaves.slice(leaves.length >> 1)];
  const [leftRoot, rightRoot] = [buildTree(left), buildTree(right)];
  for (const leaf of left) leaf.path += rightRoot;
  for (const leaf of right) leaf.path += leftRoot;
  return parentOf(leftRoot, rightRoot);
}

/** Signs 1 to `BATCH_MAX` statements with one Ed25519 operation. Each result can be verified without the others. */
export function signBatch(statements: readonly Statement[], key: KeyObject): ReplicaSignature[] {
  const leaves = statements.map((statement) => ({ statement, path: '' }));
  const signed = signBody(DOMAIN, Buffer.from(buildTree(leaves)), key);
  return leaves.map(({ statement: { signer, reliesOn, receivedAt }, path }) => ({
    signer,
    reliesOn,
    receivedAt,
    path: Uint8Array.fromHex(path),
    bytes: signed,
  }));
}

/** Verifies the signatures of replicas, with one Ed25519 operation per batch. */
export class SignatureVerifier {
  /** Signatures by signer and root. */
  readonly #verified = new BoundedMap<string, Uint8Array>(ROOTS_MAX);

  isValid(replica: SignedReplica, signature: ReplicaSignature): boolean {
    const { signer, reliesOn, receivedAt } = signature;
    const path = signature.path.toHex();
    let root = leafOf({ signer, reliesOn, receivedAt, replica });
    for (let at = 0; at < path.length; at += HASH_DIGITS)
      root = parentOf(root, path.slice(at, at + HASH_DIGITS));
    const known = this.#verified.get(`${signer}${root}`);
    if (known && Buffer.compare(known, signature.bytes) === 0) return true;
    if (!verifyByPop(signer, signedMessage(DOMAIN, Buffer.from(root)), signature.bytes)) return false;
    this.#verified.set(`${signer}${root}`, signature.bytes);
    return true;
  }
}
