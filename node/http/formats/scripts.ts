import { absolute } from './outline.ts';
import { type Body, decompressed } from './text.ts';

/** Maximum number of bytes that are read from a script after decompression, and of files that are taken from it. */
const BYTES_MAX = 8 * 1024 * 1024;
export const IMPORTS_MAX = 1_024;
/** A string that is nothing but the path of a script, a style sheet or a WebAssembly module. */
const QUOTED_PATH = /["'`]([\w@~$./-]{1,250}\.(?:m?js|css|wasm))["'`]/g;
/** Characters that are searched again with the next piece, so that no path is cut. */
const OVERLAP = 260;

/** Returns the absolute URLs of the code that a bundled script names. Throws if the body is corrupt. */
export async function importsOf(url: string, body: Body, coding = 'identity'): Promise<string[]> {
  const found = new Set<string>();
  let text = '';
  let bytes = 0;
  for await (const piece of decompressed(body, coding)) {
    text = text.slice(-OVERLAP) + Buffer.from(piece).toString('latin1');
    for (const [, path = ''] of text.matchAll(QUOTED_PATH)) {
      const named = resolve(path, url);
      if (named && found.add(named.href).size >= IMPORTS_MAX) return [...found];
    }
    bytes += piece.length;
    if (bytes >= BYTES_MAX) break;
  }
  return [...found];
}

/** Bundlers write `assets/a.js` or `static/chunks/a.js` relative to a folder that they add at run time. */
function resolve(path: string, script: string): URL | undefined {
  if (/^\.{0,2}\//.test(path)) return absolute(path, script);
  const at = script.lastIndexOf(`/${path.split('/', 1)[0]}/`);
  return at < 0 ? undefined : absolute(path, script.slice(0, at + 1));
}
