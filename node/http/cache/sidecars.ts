import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { withoutQuery } from '../../../protocol/sites/effective-rules.ts';
import type { Resolved } from '../admission/request.ts';
import { isFallback } from '../semantics/media-types.ts';
import type { ResponseHead } from '../semantics/variants.ts';

// A sidecar is a file that must match another one, such as its signature or checksum. If the two are cached
// independently, a client can get them from different publications, and its verification fails.
//
// Rules give app.tar a lifetime, and revalidate app.tar.sha256 on each use. After an upload, clients would get the new
// checksum with the old archive. They fetch the two in either order. So once a client has fetched the checksum, the
// archive is revalidated too.
//
// - A sidecar counts only if the origin has it, and a rule gives it a lifetime of zero.
// - The table is in the memory of the main thread. HTTP threads and peers lack it, so they do not get such files.

/** Maximum number of files that are remembered, and length of their URLs. */
const FILES_MAX = 16_384;
const LENGTH_MAX = 512;
/** The suffix that a sidecar adds to the name of its file: a signature, checksum, block map or compressed form. */
const SIDECAR =
  /\.(?:asc|sig|sign|gpg|minisig|sigstore|prov|zsync|blockmap|torrent|meta4|metalink|bai|crai|csi|tbi|fai|(?:md5|sha\d{1,3})(?:sum)?|gz|br|zst|xz|bz2)$/;

/** The files that are revalidated on each use, because clients have fetched a sidecar of them. */
export class Sidecars {
  readonly #files = new BoundedMap<string, true>(FILES_MAX);

  /** Whether the resource or slice is such a file. */
  has(key: string): boolean {
    return this.#files.size > 0 && this.#files.has(withoutQuery(key));
  }

  /** Returns the key of the file if the response is its first sidecar. */
  learn({ key, effectiveRules }: Resolved, { status, headers }: ResponseHead): ResourceKey | undefined {
    // The sidecar must exist, or any client could force the revalidation of any file.
    if (effectiveRules.settings.lifetime?.[200] !== 0 || (status !== 200 && status !== 304)) return undefined;
    const sidecar = withoutQuery(key);
    const file = sidecar.replace(SIDECAR, '');
    if (file === sidecar || file.length > LENGTH_MAX || isFallback(key, headers)) return undefined;
    const isKnown = this.#files.has(file);
    this.#files.set(file, true);
    return isKnown ? undefined : ((file + key.slice(sidecar.length)) as ResourceKey);
  }
}
