import type { SlicedFile } from '../../../protocol/core/slices.ts';
import { statedDigest } from '../../../protocol/replication/provenance/comparison.ts';
import type { EffectiveRules } from '../../../protocol/sites/effective-rules.ts';
import { type Fields, firstOf } from './fields.ts';

/** The hash with which a URL names its content. */
export interface NamedHash {
  readonly algorithm: string;
  readonly hex: string;
}

/** Blobs and manifests of a container registry, and the `by-hash` folders of apt. */
const NAMED =
  /^[^?#]*\/(?:(?:blobs|manifests)\/(sha256|sha512)(?::|%3A)|by-hash\/(SHA256|SHA512)\/)([0-9a-f]{64}|[0-9a-f]{128})(?:\?[^#]*)?$/;

/** Returns the hash that the content of a resource must have, if its key names one. A slice has none. */
export function namedHashOf(key: string): NamedHash | undefined {
  const [, ofRegistry, ofApt, hex] = NAMED.exec(key) ?? [];
  return hex === undefined ? undefined : { algorithm: ofRegistry ?? ofApt ?? '', hex };
}

/** Returns the hash that a whole sliced file must have. That of a coded one may be of either its bytes or the decoded ones. */
export const requiredHashOf = ({ key, coding }: SlicedFile): NamedHash | undefined =>
  coding === 'identity' ? namedHashOf(key) : undefined;

/** Returns the hash that the origin names for a file: in its URL, in Repr-Digest, or as Hugging Face does. */
export function statedHashOf(key: string, headers: Fields): NamedHash | undefined {
  const digest = statedDigest({ headers });
  const linked = /^"([0-9a-f]{64})"$/.exec(firstOf(headers, 'x-linked-etag') ?? '')?.[1];
  const hex = digest ? Buffer.from(digest, 'base64').toString('hex') : linked;
  return namedHashOf(key) ?? (hex === undefined ? undefined : { algorithm: 'sha256', hex });
}

/** Returns the name by which the parent or the fetcher of a file is chosen. URLs with the same content share it. */
export const placeOf = ({ key, key16 }: { readonly key: string; readonly key16: string }): string =>
  namedHashOf(key)?.hex ?? key16;

/** Whether a path is that of a manifest in a container registry. */
export const isManifest = (path: string): boolean => /^[^?]+\/manifests\/[^/?]+(?:\?|$)/.test(path);

/** Whether a resource is a manifest of a site that has declared its origin a registry. */
export const isRegistryManifest = ({
  effectiveRules,
  path,
}: {
  readonly effectiveRules: EffectiveRules;
  readonly path: string;
}): boolean => effectiveRules.settings.originAuth?.kind === 'registry' && isManifest(path);

/** Returns the digest by which a registry names the manifest of a response. */
export const digestOf = (headers: Fields): string | undefined =>
  /^(?:sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128})$/.exec(firstOf(headers, 'docker-content-digest') ?? '')?.[0];

/** Replaces the tag in the key or the target of a manifest. */
export const withDigest = <Url extends string>(url: Url, digest: string): Url =>
  url.replace(/^([^?]*\/)[^?]*/, `$1${digest}`) as Url;
