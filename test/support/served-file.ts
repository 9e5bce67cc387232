import type { IncomingMessage, ServerResponse } from 'node:http';

/** A file as a web server sees it. Tests change its members. */
export interface ServedFile {
  body: Buffer | string;
  /** Unix ms. */
  modifiedAt?: number;
  /** By default, the date and the size, as nginx has it. Without one, a 304 names no validator. */
  etag?: string | false;
  /** The only addresses that get it, and the status for the others. */
  allowed?: readonly string[];
  refusal?: number;
  /** A request header with the only start of its value that gets it. */
  admitted?: readonly [name: string, start: string];
  headers?: Record<string, string>;
  /** Delays the second half of the body. */
  held?: Promise<unknown>;
}

const LONG_AGO = Date.UTC(2020, 0, 1);

/** Responds as a web server does: with validators, conditions and single ranges, but with no lifetime. */
export async function serveFile(file: ServedFile, request: IncomingMessage, response: ServerResponse) {
  const { modifiedAt = LONG_AGO, allowed, refusal = 403 } = file;
  const { headers: asked } = request;
  const isAdmitted = !file.admitted || String(asked[file.admitted[0]]).startsWith(file.admitted[1]);
  if (!isAdmitted || (allowed && !allowed.includes(String(asked['x-forwarded-for']))))
    return void response.writeHead(refusal).end('refused');
  const body = Buffer.from(file.body);
  const modified = new Date(modifiedAt).toUTCString();
  const { etag = `"${Date.parse(modified)}-${body.length}"` } = file;
  const isUnchanged =
    etag && asked['if-none-match']
      ? asked['if-none-match'] === etag
      : Date.parse(asked['if-modified-since'] ?? '') >= Date.parse(modified);
  if (isUnchanged) return void response.writeHead(304, { ...(etag && { etag }), ...file.headers }).end();
  const [, first, last] = /^bytes=(\d+)-(\d*)$/.exec(asked.range ?? '') ?? [];
  const isRange = first !== undefined && [undefined, etag, modified].includes(asked['if-range'] as string);
  const start = isRange ? Number(first) : 0;
  const part = body.subarray(start, isRange && last ? Number(last) + 1 : undefined);
  response.writeHead(isRange ? 206 : 200, {
    ...(etag && { etag }),
    'last-modified': modified,
    'accept-ranges': 'bytes',
    'content-length': part.length,
    ...(isRange && { 'content-range': `bytes ${start}-${start + part.length - 1}/${body.length}` }),
    ...file.headers,
  });
  const half = file.held ? part.length >> 1 : 0;
  if (half > 0) response.write(part.subarray(0, half));
  await file.held;
  response.end(part.subarray(half));
}
