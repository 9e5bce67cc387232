import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { ResourceKey, SiteId } from '../../../protocol/core/ids.ts';
import { hash32 } from '../../../protocol/core/math/rendezvous.ts';
import type { References } from './reader.ts';

/** Maximum number of URLs, and of slots, that are remembered. */
const REMEMBERED_MAX = 16_384;
/** Number of pages for which a slot is prefetched after a browser has chosen it. */
const PAGES_PER_CHOICE = 8;

/** Learns which sizes of responsive images the browsers of a site choose. Each browser loads one size of an image. */
export class ImageSizes {
  /** The slots of the URLs that pages have listed. Both are hashes. */
  readonly #listed = new BoundedMap<number, number>(REMEMBERED_MAX);
  readonly #pagesLeft = new BoundedMap<number, number>(REMEMBERED_MAX);

  /** Records the sizes in a page. Returns those that browsers have recently chosen for similar images. */
  list(site: SiteId, sizes: References['sizes']): ResourceKey[] {
    const slots = sizes.map(({ key, slot }) => ({ key, slot: hash32(`${site} ${slot}`) }));
    for (const { key, slot } of slots) this.#listed.set(hash32(key), slot);
    const chosen = slots.filter(({ slot }) => this.#pagesLeft.has(slot));
    for (const slot of new Set(chosen.map((size) => size.slot))) {
      const left = (this.#pagesLeft.get(slot) ?? 0) - 1;
      if (left > 0) this.#pagesLeft.set(slot, left);
      else this.#pagesLeft.delete(slot);
    }
    return chosen.map(({ key }) => key);
  }

  requested(key: ResourceKey): void {
    const slot = this.#listed.size > 0 ? this.#listed.get(hash32(key)) : undefined;
    if (slot !== undefined) this.#pagesLeft.set(slot, PAGES_PER_CHOICE);
  }
}
