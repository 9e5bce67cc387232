import * as v from 'valibot';
import { MANIFEST_TYPES } from '../semantics/manifest-forms.ts';
import { jsonParser } from './json.ts';
import { hashOf, type IndexParser, listed, malformed, parsedInSteps } from './listing.ts';
import type { Outline } from './outline.ts';

const GZIP = ['accept-encoding', 'gzip'] as const;

const DESCRIPTOR = v.object({
  digest: v.string(),
  size: v.pipe(v.number(), v.safeInteger(), v.minValue(0)),
  /** A layer with URLs of its own is not in the registry. */
  urls: v.optional(v.pipe(v.array(v.unknown()), v.empty())),
});

const name = v.optional(v.pipe(v.string(), v.maxLength(64)));
const FOR_PLATFORM = v.object({ platform: v.object({ os: name, architecture: name, variant: name }) });

/** Finds the configuration and layers of an image manifest, or the manifests of an image index. Docker's are alike. */
export function manifestParser(url: string): IndexParser {
  const repository = url.slice(0, url.lastIndexOf('/manifests/') + 1);
  let isManifest = false;
  const paths = ['$.schemaVersion', '$.config', '$.layers.*', '$.manifests.*'];
  const counts = new Map<string, number>();
  /** Platforms change their places in an index. Attestations, and versions of Windows, share one. */
  const platformOf = (descriptor: unknown): string => {
    const { os, architecture, variant } = v.is(FOR_PLATFORM, descriptor) ? descriptor.platform : {};
    const platform = [os, architecture, variant].filter(Boolean).join('/') || 'manifests';
    const count = counts.get(platform) ?? 0;
    counts.set(platform, count + 1);
    return `${platform} ${count}`;
  };
  const json = jsonParser(paths, (value, path) => {
    isManifest ||= path[0] === 'schemaVersion';
    if (!v.is(DESCRIPTOR, value)) return [];
    const [algorithm = '', hex] = value.digest.split(':');
    const hash = hashOf(algorithm, hex);
    if (!hash) return [];
    const isIndex = path[0] === 'manifests';
    return listed(`${isIndex ? 'manifests' : 'blobs'}/${algorithm}:${hash.hex}`, repository, {
      size: value.size,
      hash,
      series: isIndex ? platformOf(value) : path.join(' '),
      isIndex,
      fields: isIndex ? [['accept', MANIFEST_TYPES], GZIP] : [GZIP],
    });
  });
  return {
    write: json.write,
    end() {
      if (!isManifest) throw malformed('it is not a manifest');
      return json.end();
    },
  };
}

/** Finds the blobs that a client pulls after a manifest. Which manifest of an image index it wants is unknown. */
export function* scanManifest(text: string, outline: Outline): Generator<void, void> {
  for (const { url, isIndex } of yield* parsedInSteps(text, manifestParser(outline.base)))
    if (!isIndex) outline.add(url);
}
