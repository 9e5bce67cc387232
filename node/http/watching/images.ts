import { Readable } from 'node:stream';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import type { PublishedFile } from '../../../protocol/demand/publication.ts';
import { isNeverCached } from '../../../protocol/sites/actions.ts';
import type { Manifests, Pulling } from '../fills/manifests.ts';
import { backgroundRequest } from '../fills/requests.ts';
import { readIndex } from '../formats/indexes.ts';
import { discard } from '../origins/bodies.ts';
import { keyOf } from '../prefetch/reader.ts';
import type { Fields } from '../semantics/fields.ts';
import { MANIFEST_TYPES } from '../semantics/manifest-forms.ts';
import { withDigest } from '../semantics/named-content.ts';
import { SCHEME_FIELD } from '../semantics/vary.ts';
import { type File, INNER_MAX, NEW_MAX } from './comparison.ts';
import { type RequestDeps, refusalOf } from './requests.ts';

export interface ImageDeps extends Pick<RequestDeps, 'names'> {
  readonly manifests: Pick<Manifests, 'read'>;
}

/**
 * Compares two images of a tag. It follows only the platforms whose previous manifest a PoP stores, unless the image was
 * pushed through a PoP. Manifests are read through the store, so no client pulls them again.
 */
export class Images {
  readonly #deps: ImageDeps;
  readonly #site: Site;
  readonly #scheme: string;
  readonly #isPushed: boolean;
  readonly #files = new Map<ResourceKey, PublishedFile>();
  readonly #ofManifests: Fields;
  #compared = 0;

  constructor(deps: ImageDeps, site: Site, scheme: string, isPushed: boolean) {
    this.#deps = deps;
    this.#site = site;
    this.#scheme = scheme;
    this.#isPushed = isPushed;
    this.#ofManifests = [
      [SCHEME_FIELD, scheme],
      ['accept', MANIFEST_TYPES],
      ['accept-encoding', 'gzip'],
    ];
  }

  /** Throws if the registry fails. */
  async newFiles(tag: ResourceKey, digest: string, before: string | undefined): Promise<PublishedFile[]> {
    await this.#compare(withDigest(tag, digest), before ? withDigest(tag, before) : undefined);
    return [...this.#files.values()];
  }

  async #compare(manifest: ResourceKey, previous: ResourceKey | undefined): Promise<void> {
    if (++this.#compared > INNER_MAX) return;
    const earlier = previous && (await this.#filesOf(previous, 'never'));
    const files = (earlier || this.#isPushed) && (await this.#filesOf(manifest, 'within-budget'));
    if (!files) return;
    this.#files.set(manifest, { key: manifest, predecessor: previous, fields: this.#ofManifests });
    const bySeries = new Map(earlier?.map(({ series, key }) => [series, key]));
    const known = new Set(bySeries.values());
    for (const { key, size, series, isIndex, fields = [] } of files) {
      if (known.has(key) || this.#files.has(key) || this.#files.size >= NEW_MAX) continue;
      const predecessor = bySeries.get(series);
      if (isIndex) await this.#compare(key, predecessor);
      else
        this.#files.set(key, { key, size, predecessor, fields: [[SCHEME_FIELD, this.#scheme], ...fields] });
    }
  }

  async #filesOf(manifest: ResourceKey, pulling: Pulling): Promise<File[] | undefined> {
    const site = this.#site;
    const outgoing = backgroundRequest(this.#deps.names, site, { key: manifest }, this.#ofManifests);
    const found = await this.#deps.manifests.read(outgoing, pulling);
    if (!found) return undefined;
    if (!Buffer.isBuffer(found)) {
      discard(found);
      throw refusalOf(manifest, found);
    }
    const files: File[] = [];
    for await (const batch of readIndex(`${this.#scheme}://${manifest}`, [], Readable.from([found])))
      for (const file of batch) {
        const key = keyOf(new URL(file.url), outgoing.resolved);
        if (key && !isNeverCached(site, key)) files.push({ ...file, key });
      }
    return files;
  }
}
