import Range from 'semver/classes/range.js';
import parseVersion from 'semver/functions/parse.js';
import * as v from 'valibot';
import { attempt } from '../../../protocol/core/attempt.ts';
import type { NamedHash } from '../semantics/named-content.ts';
import { jsonParser } from './json.ts';
import { GZIPPED, hashOf, type IndexParser, type Listed, listed, noIndex } from './listing.ts';
import type { Outline } from './outline.ts';

const NAME = /^(?:@[\w.~-]+\/)?[\w~-][\w.~-]*$/;
/** Longer ranges of versions are ignored, characters. */
const RANGE_MAX = 128;
/** npm replaces this host with that of the registry that it has asked. */
const PUBLIC_REGISTRY = /^https?:\/\/registry\.npmjs\.org\//;

/** Old packages have all kinds of values in these fields. */
const lenient = <S extends v.GenericSchema>(schema: S) => v.fallback(v.optional(schema), undefined);
const ranges = lenient(v.record(v.string(), v.string()));
const VERSION = v.object({
  dist: v.object({ tarball: v.string(), integrity: lenient(v.string()), shasum: lenient(v.string()) }),
  dependencies: ranges,
  optionalDependencies: ranges,
  peerDependencies: ranges,
  peerDependenciesMeta: lenient(v.record(v.string(), v.object({ optional: lenient(v.boolean()) }))),
  bundleDependencies: lenient(v.array(v.string())),
  os: v.optional(v.unknown()),
  cpu: v.optional(v.unknown()),
});
type Version = v.InferOutput<typeof VERSION>;

/** The versions are checked only when they are chosen, because a package can have thousands. */
const table = v.custom<Readonly<Record<string, unknown>>>(
  (value) => typeof value === 'object' && value !== null,
);
const PACKUMENT = v.object({
  'dist-tags': v.fallback(v.record(v.string(), v.string()), {}),
  versions: table,
});
type Packument = v.InferOutput<typeof PACKUMENT>;

/** Finds the tarballs of all versions in the document of a package, short or full. */
export function packumentParser(url: string): IndexParser {
  let isPackument = false;
  // The times of a package with many versions are selected only so that they do not count as one large value.
  const json = jsonParser(['$.dist-tags.*', '$.versions.*', '$.time.*'], (value, [field]) => {
    isPackument ||= field !== 'time';
    const version = field === 'versions' ? v.safeParse(VERSION, value) : undefined;
    return version?.success ? tarballOf(version.output, url) : [];
  });
  return {
    write: json.write,
    end() {
      if (!isPackument) throw noIndex('it is not the document of a package');
      return json.end();
    },
  };
}

/** Finds what an installation requests next: the tarballs of the wanted versions, and their dependencies. */
export function* scanPackument(text: string, outline: Outline): Generator<void, void> {
  // Use the faster `JSON.parse`: a client waits for hundreds of packuments, and each (or its excerpt) is short.
  const packument = v.parse(PACKUMENT, JSON.parse(text));
  for (const range of rangesOf(outline.wanted)) {
    const { success, output: version } = v.safeParse(
      VERSION,
      packument.versions[
        (yield* chosen(packument['dist-tags'], Object.keys(packument.versions), range)) ?? ''
      ],
    );
    if (!success) continue;
    // Skip builds for one platform, because a client takes at most one of them.
    if (!version.os && !version.cpu) outline.add(tarballOf(version, outline.base)[0]?.url);
    for (const [name, wanted] of dependenciesOf(version))
      outline.depend(`./${name.replace('/', '%2f')}`, registryOf(outline.base), wanted);
  }
}

export const rangesOf = (wanted: readonly string[]): readonly string[] =>
  wanted.length > 0 ? wanted : ['latest'];

/** Returns the version that npm takes: that of a tag, or the latest if it fits, or else the highest that fits. */
export function* chosen(
  tags: Packument['dist-tags'],
  versions: Iterable<string>,
  wanted: string,
): Generator<void, string | undefined> {
  if (Object.hasOwn(tags, wanted)) return tags[wanted];
  const range = rangeOf(wanted);
  const latest = tags.latest ?? '';
  if (!range || range.test(latest)) return range && latest;
  let best: ReturnType<typeof parseVersion> = null;
  for (const name of versions) {
    const version = parseVersion(name);
    if (version && range.test(version) && (!best || version.compare(best) > 0)) best = version;
    yield;
  }
  return best?.raw;
}

function rangeOf(text: string): Range | undefined {
  return attempt(() => new Range(text, { loose: true }));
}

/** Yields the packages that npm takes from the registry for a version, with their ranges. */
function* dependenciesOf(version: Version): Generator<[name: string, range: string]> {
  const { dependencies, optionalDependencies, peerDependencies = {}, peerDependenciesMeta } = version;
  const peers = Object.entries(peerDependencies).filter(([name]) => !peerDependenciesMeta?.[name]?.optional);
  const bundled = new Set(version.bundleDependencies);
  for (const [local, spec] of [...Object.entries({ ...dependencies, ...optionalDependencies }), ...peers]) {
    if (spec.length > RANGE_MAX || bundled.has(local)) continue;
    const [, name = local, range = spec] = /^npm:(@?[^@]+)@(.*)/.exec(spec) ?? [];
    // Skip dependencies that name a file, a URL or a git repository.
    if (NAME.test(name) && !/[:/]/.test(range)) yield [name, range || '*'];
  }
}

const registryOf = (url: string): string => url.replace(/\?.*/, '').replace(/(?<=\/)(?:@[^/]+\/)?[^/]+$/, '');

const tarballOf = ({ dist }: Version, url: string): Listed[] =>
  listed(dist.tarball.replace(PUBLIC_REGISTRY, './'), registryOf(url), {
    hash: hashIn(dist),
    series: 'tarball',
    fields: GZIPPED,
  });

function hashIn({ integrity = '', shasum }: Version['dist']): NamedHash | undefined {
  const [, algorithm = '', base64 = ''] = /\b(sha512|sha256)-([\w+/]{43,86})/.exec(integrity) ?? [];
  return hashOf(algorithm, Buffer.from(base64, 'base64').toString('hex')) ?? hashOf('sha1', shasum);
}
