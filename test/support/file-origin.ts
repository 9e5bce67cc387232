import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders, type OutgoingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { isAudit } from './audits.ts';
import { freePort } from './ports.ts';

export const MIB = 1 << 20;
const PIECE_BYTES = 64 << 10;

/** An origin that serves files with ranges and conditions, as a web server does. It records no audit. */
export class FileOrigin {
  readonly requests: IncomingHttpHeaders[] = [];
  /** The bodies that it began to send. */
  readonly sent: { path: string; start: number; end: number }[] = [];
  /** Request headers that it does not support. */
  readonly ignored = new Set<string>();
  /** Replaces response headers. `undefined` removes one. */
  fields: OutgoingHttpHeaders = {};
  delayMs = 0;
  /** Whether bodies are written as the connection takes them, so that `sent` ends where it closed. */
  isStreaming = false;
  /** The offset at which such a body falls silent. */
  stallsAt = Number.POSITIVE_INFINITY;
  /** The offset at which the next such body is cut. */
  breaksAt = Number.POSITIVE_INFINITY;
  /** Length to which it shortens a range. */
  rangeMax = Number.POSITIVE_INFINITY;
  /** A promise that it returns delays the response. */
  onRequest: () => unknown = () => undefined;
  /** May return the status and headers with which a request is refused. */
  refuse: (headers: IncomingHttpHeaders) => [number, OutgoingHttpHeaders?] | undefined = () => undefined;
  readonly #files = new Map<string, { body: Buffer; etag: string }>();
  #versions = 0;
  readonly #server = createServer(async ({ url: path = '', method, headers }, response) => {
    const isRecorded = !isAudit({ headers });
    if (isRecorded) this.requests.push(headers);
    await this.onRequest();
    const refusal = this.refuse(headers);
    if (refusal) return void response.writeHead(...refusal).end();
    if (this.delayMs > 0) await sleep(this.delayMs);
    const file = this.#files.get(path);
    if (!file) return void response.writeHead(404).end();
    const { body, etag } = file;
    const fields: OutgoingHttpHeaders = {
      etag,
      'cache-control': 'max-age=3600',
      'accept-ranges': 'bytes',
      ...this.fields,
    };
    const send = (status: number, more: OutgoingHttpHeaders = {}) =>
      response.writeHead(
        status,
        Object.fromEntries(Object.entries({ ...more, ...fields }).filter(([, value]) => value !== undefined)),
      );
    const field = (name: string) => (this.ignored.has(name) ? undefined : headers[name]?.toString());
    if (field('if-none-match') === etag) return void send(304).end();
    const isCurrent = [undefined, fields.etag, fields['last-modified']].includes(field('if-range'));
    const [range, first, last] = (isCurrent && /^bytes=(\d*)-(\d*)$/.exec(field('range') ?? '')) || [];
    const start = first === '' ? Math.max(0, body.length - Number(last)) : Number(first ?? 0);
    const asked = first && last ? Math.min(body.length, Number(last) + 1) : body.length;
    const end = range ? Math.min(asked, start + this.rangeMax) : asked;
    if (range && start >= end) return void send(416, { 'content-range': `bytes */${body.length}` }).end();
    const place = range && { 'content-range': `bytes ${start}-${end - 1}/${body.length}` };
    send(range ? 206 : 200, { ...place, 'content-length': end - start });
    if (method === 'HEAD') return void response.end();
    const sent = { path, start, end: this.isStreaming ? start : end };
    if (isRecorded) this.sent.push(sent);
    if (!this.isStreaming) return void response.end(body.subarray(start, end));
    while (sent.end < end && !response.destroyed) {
      if (sent.end >= this.stallsAt) return;
      if (sent.end >= this.breaksAt) {
        this.breaksAt = Number.POSITIVE_INFINITY;
        return void response.socket?.end();
      }
      const piece = body.subarray(sent.end, Math.min(end, sent.end + PIECE_BYTES));
      sent.end += piece.length;
      await new Promise((written) => response.write(piece, written));
    }
    response.end();
  });

  /** Returns the URL of the origin. */
  async listen(host = '127.0.0.1'): Promise<string> {
    await once(this.#server.listen(await freePort(host), host), 'listening');
    return `http://${host}:${(this.#server.address() as AddressInfo).port}`;
  }

  /** Publishes a version of a file. */
  put(path: string, body: Buffer, etag = `"${++this.#versions}"`): Buffer {
    this.#files.set(path, { body, etag });
    return body;
  }

  get sentBytes(): number {
    return this.sent.reduce((sum, { start, end }) => sum + end - start, 0);
  }

  /** Number of bytes that it had already sent before, of any version. */
  get repeatedBytes(): number {
    const reached = new Map<string, number>();
    let repeated = 0;
    for (const { path, start, end } of this.sent.toSorted((a, b) => a.start - b.start)) {
      const before = reached.get(path) ?? 0;
      repeated += Math.max(0, Math.min(end, before) - start);
      reached.set(path, Math.max(before, end));
    }
    return repeated;
  }

  close(): void {
    this.#server.close().closeAllConnections();
  }
}
