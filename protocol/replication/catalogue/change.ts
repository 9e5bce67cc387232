import { compareStamps } from '../../core/hybrid-clock.ts';
import type { FetchedResponse, PurgeFence, Replica } from '../../core/replica.ts';
import { isSameVersion, type VariantId, type Version, validatorOf } from './versions.ts';

/** Fields that a 304 does not update (RFC 9111 §3.2), because they describe the stored bytes or the connection. */
const NOT_RENEWED = new Set([
  'connection',
  'content-encoding',
  'content-length',
  'content-range',
  'keep-alive',
  'proxy-connection',
  'te',
  'trailer',
  'transfer-encoding',
  'upgrade',
]);

/** A point in real time and in demand time, Unix ms. */
export interface Moment {
  readonly real: number;
  readonly demand: number;
}

/** A replica or version to write. An undefined `value` deletes it. */
export type CatalogueWrite =
  | { readonly table: 'replicas'; readonly key: VariantId; readonly value: Replica | undefined }
  | {
      readonly table: 'versions';
      readonly key: VariantId;
      readonly value: Version | undefined;
      /** Set if the row outdates nothing here. A crash may then lose it, because digests and peers make up for that. */
      readonly mayWait?: boolean;
    };

/** Effects of a change. The caller writes first and then announces. */
export interface CatalogueChange {
  readonly replica?: Replica | undefined;
  readonly writes: readonly CatalogueWrite[];
  readonly announce: readonly VariantId[];
}

/** A change under construction. */
export class Draft implements CatalogueChange {
  readonly writes: CatalogueWrite[] = [];
  readonly announce: VariantId[] = [];
  replica: Replica | undefined;

  addAnnouncement(id: VariantId): void {
    if (!this.announce.includes(id)) this.announce.push(id);
  }
}

/** Whether a newer version is known. Two PoPs may stamp one version twice, as a whole file and as its head. */
export const isOutdated = (
  { content, headers, version }: Pick<Replica, 'content' | 'headers' | 'version'>,
  newest: Version | undefined,
): boolean =>
  newest !== undefined &&
  compareStamps(newest.stamp, version) > 0 &&
  !isSameVersion({ content, validator: validatorOf(headers) }, newest);

/** Returns the higher purge number of the two fences for each issuer. */
export function mergeFences(fence: PurgeFence, by: PurgeFence): PurgeFence {
  const higher = new Map(fence);
  for (const [issuer, seq] of by) higher.set(issuer, Math.max(seq, higher.get(issuer) ?? 0));
  return higher;
}

/** Returns the stored header fields, updated with those of a 304 (RFC 9111 §3.2). */
export function freshen(stored: Replica['headers'], fresh: FetchedResponse['headers']): Replica['headers'] {
  const renewed = fresh.filter(([name]) => !NOT_RENEWED.has(name));
  const names = new Set(renewed.map(([name]) => name));
  return [...stored.filter(([name]) => !names.has(name)), ...renewed];
}
