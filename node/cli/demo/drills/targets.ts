import type { DemoFile } from '../load/content.ts';
import { itemAt } from '../load/load.ts';

export interface DrillTargets {
  /** The path to purge by URL. */
  readonly path: string;
  /** The surrogate key to purge, and paths that have it. */
  readonly tag: string;
  readonly tagged: readonly string[];
  /** The path to purge while a PoP is down. */
  readonly restartPath: string;
}

/** Maximum number of files that are checked after the purge by surrogate key. */
const TAG_FILES = 4;

/** Chooses popular files for the drills. If a load has few files, the drills share them. */
export function drillTargets(
  files: ReadonlyMap<string, DemoFile>,
  requests: readonly { readonly path: string }[],
): DrillTargets {
  const byPath = Map.groupBy(requests, ({ path }) => path);
  const count = ({ path }: DemoFile) => byPath.get(path)?.length ?? 0;
  const popular = [...files.values()].sort((a, b) => count(b) - count(a));
  const ranked = (rank: number) => itemAt(popular, rank % popular.length);
  const { path } = ranked(0);
  const tag = itemAt(ranked(1).tags, 0);
  const tagged = [...files.values()]
    .filter((file) => file.tags.includes(tag) && file.path !== path)
    .map((file) => file.path);
  return { path, tag, tagged: tagged.slice(0, TAG_FILES), restartPath: ranked(TAG_FILES + 1).path };
}
