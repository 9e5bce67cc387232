import type { KeyObject } from 'node:crypto';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { Replica, ReplicaSignature } from '../../../protocol/core/replica.ts';
import { BATCH_MAX, type Statement, signBatch } from '../../../protocol/replication/provenance/signature.ts';

export interface ReplicaSignerDeps extends Pick<World, 'clock' | 'metrics'> {
  readonly self: PopId;
  readonly privateKey: KeyObject;
  yieldTurn(): Promise<void>;
}

/**
 * Signs the responses that this PoP has fetched or revalidated. Most never leave the PoP, so a response is signed only
 * when a peer requests it. All responses of one turn of the event loop form a batch.
 */
export class ReplicaSigner {
  readonly #deps: ReplicaSignerDeps;
  readonly #signed = new WeakMap<Replica, Promise<ReplicaSignature>>();
  readonly #waiting: { readonly statement: Statement; resolve(signature: ReplicaSignature): void }[] = [];

  constructor(deps: ReplicaSignerDeps) {
    this.#deps = deps;
  }

  /** Returns the signature that arrived with a replica, or else that of this PoP. */
  async signatureOf(replica: Replica): Promise<ReplicaSignature> {
    return replica.provenance?.signature ?? this.#signed.get(replica) ?? this.#enqueue(replica);
  }

  #enqueue(replica: Replica): Promise<ReplicaSignature> {
    const { self: signer, yieldTurn } = this.#deps;
    const reliesOn = (replica.provenance?.sources ?? [])
      .map(({ pop }) => pop)
      .filter((pop) => pop !== signer);
    const statement = { signer, reliesOn, receivedAt: Math.floor(replica.receivedAt), replica };
    const { promise, resolve } = Promise.withResolvers<ReplicaSignature>();
    this.#signed.set(replica, promise);
    if (this.#waiting.push({ statement, resolve }) === 1) void yieldTurn().then(() => this.#signWaiting());
    return promise;
  }

  #signWaiting(): void {
    const { privateKey, clock, metrics } = this.#deps;
    const startedAt = clock.monotonic();
    while (this.#waiting.length > 0) {
      const batch = this.#waiting.splice(0, BATCH_MAX);
      const signatures = signBatch(
        batch.map(({ statement }) => statement),
        privateKey,
      );
      for (const [at, signature] of signatures.entries()) batch[at]?.resolve(signature);
    }
    metrics.count('provenance_seconds_total', { operation: 'sign' }, (clock.monotonic() - startedAt) / 1_000);
  }
}
