import { coded, PresageError } from '../../protocol/errors.ts';
import { isList, ListReader } from '../../protocol/release/list.ts';
import type { ListedFiles } from '../http/ahead/listed-files.ts';
import { acceptOfIndex, readIndex } from '../http/formats/indexes.ts';
import type { Listed } from '../http/formats/listing.ts';
import { decompressed } from '../http/formats/text.ts';
import { firstOf } from '../http/semantics/fields.ts';
import { linesOf, peek } from '../ingest/lines.ts';
import type { Draft, DraftedFile, Located, Stated } from './drafts.ts';

/** Maximum number of indexes that one release reads, such as the sitemaps of a sitemap index. */
const INDEXES_MAX = 1_000;
/** Bytes at the start of a body that tell a list from an index. */
const START_BYTES = 4_096;

export interface IndexDeps {
  readonly files: ListedFiles;
  /** Throws if no site serves the URL. */
  locate(url: string): Located;
}

type Named = Pick<Listed, 'url' | 'isIndex'> & Stated;

/**
 * Adds what an index names to a draft, and what the indexes among these name. Clients also need the indexes themselves, so
 * those that can be stored are added too. Returns the number of URLs of other hosts, which it skips.
 */
export async function addIndex(
  draft: Draft,
  url: string,
  deps: IndexDeps,
  signal: AbortSignal,
): Promise<number> {
  const first = deps.locate(url);
  const indexes = new Map<string, Named>([
    [`${first.scheme ?? 'http'}://${first.host}${first.target}`, { url }],
  ]);
  let skipped = 0;
  for (const [base, named] of indexes) {
    const located = deps.locate(named.url);
    const index = draft.describe(located, {
      ...named,
      accept: named.accept ?? acceptOfIndex(located.target),
    });
    try {
      for await (const file of filesOf(draft, index, base, deps.files)) {
        signal.throwIfAborted();
        // A site for all hosts (`*`) must not claim those of third parties.
        const { host, hostname } = new URL(file.url);
        if (host !== first.host && !first.site.hosts.includes(hostname)) skipped += 1;
        else if (!file.isIndex) draft.add(draft.describe(deps.locate(file.url), file));
        else if (indexes.set(file.url, file).size > INDEXES_MAX)
          throw new PresageError('INPUT_MALFORMED', `it leads to more than ${INDEXES_MAX} indexes`);
      }
    } catch (error) {
      const { code, message, data } = coded(error, 'INPUT_MALFORMED');
      const usual = 'Check the URL. docs/releasing-files.md lists the formats that Presage reads.';
      const remedy = code.startsWith('INPUT_') ? usual : data.remedy;
      throw new PresageError(code, `${named.url}: ${message}`, { remedy }, error);
    }
  }
  return skipped;
}

async function* filesOf(
  draft: Draft,
  index: DraftedFile,
  url: string,
  files: ListedFiles,
): AsyncGenerator<Named> {
  const { headers, body, isReusable } = await files.open(index);
  async function* decoded() {
    yield* decompressed(body, firstOf(headers, 'content-encoding') ?? 'identity');
  }
  const { head, whole } = await peek(decoded(), ({ length }) => length >= START_BYTES);
  if (isList(head.toString('utf8', 0, START_BYTES))) {
    const reader = new ListReader('line ', url);
    for await (const lines of linesOf(whole)) yield* lines.flatMap((line) => reader.read(line) ?? []);
    return;
  }
  if (isReusable) draft.add(index);
  for await (const listed of readIndex(url, [], whole))
    for (const { hash, fields = [], ...file } of listed) {
      const [accept, acceptEncoding] = [firstOf(fields, 'accept'), firstOf(fields, 'accept-encoding')];
      yield { ...file, hash: hash?.hex, accept, acceptEncoding };
    }
}
