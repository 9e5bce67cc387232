import { readFile } from 'node:fs/promises';
import module from 'node:module';
import { extname } from 'node:path';

/** A file of the dashboard. It contains no data: the scripts call the RPC with the operator's token. */
export interface Asset {
  readonly type: string;
  readonly text: string;
}

/** Lets the page load only its own files, and connect only to the daemon. */
export const ASSET_HEADERS = {
  'content-security-policy': [
    "default-src 'none'",
    "script-src 'self'",
    "style-src 'self'",
    "img-src 'self'",
    "connect-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
  ].join('; '),
  'referrer-policy': 'no-referrer',
};

const TYPES: Readonly<Record<string, string>> = {
  html: 'text/html',
  css: 'text/css',
  svg: 'image/svg+xml',
};

/** Returns the file for the path of a request, or undefined if there is none. */
export async function findAsset(path: string): Promise<Asset | undefined> {
  const wanted = path === '/' ? '/dashboard/index.html' : path;
  const [, name, extension = ''] = /^\/dashboard\/([a-z-]{1,40})\.(html|css|svg|js|ts)$/.exec(wanted) ?? [];
  if (name === undefined) return undefined;
  const type = TYPES[extension];
  // The package contains compiled scripts, and a checkout TypeScript.
  const file = type ? `static/${name}.${extension}` : `browser/${name}${extname(import.meta.filename)}`;
  try {
    const text = await readFile(new URL(file, import.meta.url), 'utf8');
    return {
      type: `${type ?? 'text/javascript'}; charset=utf-8`,
      text: file.endsWith('.ts') ? module.stripTypeScriptTypes(text) : text,
    };
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw error;
  }
}
