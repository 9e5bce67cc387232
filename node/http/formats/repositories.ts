import { hubListingAt } from '../semantics/hub-paths.ts';
import type { IndexParser } from './listing.ts';

/** Whether a path is that of a project in a Python package index with the usual base. */
export const isProjectPage = (path: string): boolean => /[/+]simple\/[^/]+\/$/.test(path);

/** PEP 503 allows any base, so at another one the links tell. */
const linksToPackages = (path: string, start: string): boolean =>
  path.endsWith('/') && /\.whl[#"'<]|\.tar\.gz#(?:sha\d+|md5)=/.test(start);

/** Returns the parser for the index of a package repository, by its URL and the start of its text. */
export async function repositoryParser(url: string, start: string): Promise<IndexParser | undefined> {
  const { pathname } = new URL(url);
  const listing = /^[{[]/.test(start) ? hubListingAt(url) : undefined;
  if (listing) return (await import('./hub.ts')).hubParser(listing);
  if (pathname.endsWith('/repomd.xml')) return (await import('./rpm.ts')).repomdParser(url);
  if (pathname.endsWith('/maven-metadata.xml')) return (await import('./maven.ts')).metadataParser(url);
  if (/repodata\.json(?:\.\w+)?$/.test(pathname)) return (await import('./conda.ts')).repodataParser(url);
  if (pathname.endsWith('/@v/list')) return (await import('./go.ts')).versionListParser(url);
  if (
    (isProjectPage(pathname) || linksToPackages(pathname, start)) &&
    /<(?:a|html)[\s>]/i.test(start) &&
    !/<(?:rss|feed)\b/.test(start)
  )
    return (await import('./pypi.ts')).projectParser(url);
  if (/^\{[^\n]*"vers"\s*:/.test(start) && /\/(?:[12]|3\/.|..\/..)\/[\w-]+$/.test(pathname))
    return (await import('./cargo.ts')).crateParser(url);
  return undefined;
}
