import { versionOf } from '../../world/origin.ts';
import { Broken, type Checker, type Served } from '../facts.ts';
import { FORGED } from '../forger.ts';

/** Checks that every served body is a version that the origin once had, and that no metadata is forged. */
export class ContentChecker implements Checker {
  readonly name = 'content';

  served({ pop, resource, status, headers, body }: Served): void {
    if (headers.has(FORGED))
      throw new Broken(this.name, `PoP ${pop.index} served forged metadata of ${resource.key}`);
    if (status !== 200) return;
    const version = versionOf(resource, body);
    if (version === undefined)
      throw new Broken(this.name, `PoP ${pop.index} served ${body.length} wrong bytes for ${resource.key}`);
    if (version > resource.version)
      throw new Broken(this.name, `PoP ${pop.index} served a version of ${resource.key} that never existed`);
  }
}
