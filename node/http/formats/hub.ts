import * as v from 'valibot';
import { filePathOf, type hubListingAt, isCommit, treePathOf } from '../semantics/hub-paths.ts';
import { jsonParser } from './json.ts';
import { hashOf, type IndexParser, listed, malformed } from './listing.ts';

const FILE = v.object({
  type: v.literal('file'),
  path: v.string(),
  size: v.pipe(v.number(), v.safeInteger(), v.minValue(0)),
  lfs: v.optional(v.object({ oid: v.string() })),
});

/** Escapes a name as Python does. */
const quoted = (path: string): string =>
  encodeURIComponent(path.toWellFormed())
    .replace(/[!'()*]/g, (char) => `%${char.charCodeAt(0).toString(16).toUpperCase()}`)
    .replaceAll('%2F', '/');

/** Finds the tree of a model's revision, or the files in a page of that tree. */
export function hubParser(listing: NonNullable<ReturnType<typeof hubListingAt>>): IndexParser {
  const { base } = listing;
  if (listing.isTree)
    return jsonParser(['$.*'], (file) =>
      v.is(FILE, file)
        ? listed(base + filePathOf(listing, quoted(file.path)), base, {
            size: file.size,
            hash: hashOf('sha256', file.lfs?.oid),
          })
        : [],
    );
  let hasCommit = false;
  const json = jsonParser(['$.sha'], (revision) => {
    if (typeof revision !== 'string' || !isCommit(revision)) return [];
    hasCommit = true;
    return listed(base + treePathOf({ ...listing, revision }), base, { isIndex: true });
  });
  return {
    write: json.write,
    end() {
      if (!hasCommit) throw malformed('it names no commit');
      return json.end();
    },
  };
}
