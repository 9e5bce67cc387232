import type { Replica } from '../../../../protocol/core/replica.ts';
import { Broken, type Checker, type Scene } from '../facts.ts';

/** A lower bound on the memory of a replica, bytes, independent of the product's own accounting. */
const bytesOf = ({ key, headers, body }: Replica): number =>
  headers.reduce((sum, [name, value]) => sum + name.length + value.length, key.length + (body?.length ?? 0));

/** Checks that loaded replicas and their metadata fit into `storage.memory`, and that no revoked PoP vouches for one. */
export class ReplicaChecker implements Checker {
  readonly name = 'replicas';
  readonly #memoryBytes: number;

  constructor(memoryBytes: number) {
    this.#memoryBytes = memoryBytes;
  }

  sampled({ members }: Scene): void {
    for (const { index, running } of members) {
      if (!running) continue;
      const { catalogue } = running.store.replicas;
      let bytes = 0;
      for (const replica of catalogue.inventory) {
        bytes += bytesOf(replica);
        const revoked = replica.provenance?.sources.find(({ pop }) => !running.network?.certificateOf(pop));
        if (revoked && catalogue.validity.of(replica) === 'valid')
          throw new Broken(
            this.name,
            `PoP ${index} still serves ${replica.key} from the revoked ${revoked.name}`,
          );
      }
      if (bytes > this.#memoryBytes)
        throw new Broken(this.name, `the replicas of PoP ${index} take ${bytes} bytes of memory`);
    }
  }
}
