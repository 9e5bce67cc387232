import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { freePort } from '../support/ports.ts';

export interface CollectedSpan {
  readonly traceId: string;
  readonly id: string;
  readonly parent: string;
  readonly name: string;
  /** String attributes of the span and of its resource. */
  readonly attributes: Readonly<Record<string, string>>;
}

/** Receives OTLP over HTTP, and decodes it without the library that encoded it. */
export async function startCollector() {
  const spans: CollectedSpan[] = [];
  const server = createServer(async (request, response) => {
    const body = await buffer(request).catch(() => Buffer.alloc(0));
    if (request.url === '/v1/traces') spans.push(...fields(body, 1).flatMap(spansOf));
    response.end();
  });
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { url, spans, close: () => server.close().closeAllConnections() };
}

/** Decodes a `ResourceSpans`. The field numbers are those of trace.proto. */
const spansOf = (resource: Buffer): CollectedSpan[] =>
  fields(resource, 2, 2).map((span) => {
    const hex = (number: number) => Buffer.concat(fields(span, number)).toString('hex');
    const pairs = [...fields(resource, 1, 1), ...fields(span, 9)];
    const attributes = Object.fromEntries(
      pairs.map((pair) => [fields(pair, 1).join(), fields(pair, 2, 1).join()]),
    );
    return { traceId: hex(1), id: hex(2), parent: hex(4), name: fields(span, 5).join(), attributes };
  });

/** Returns the values at a path of field numbers in a Protocol Buffers message. Skips varints. */
function fields(message: Buffer, ...[wanted, ...rest]: number[]): Buffer[] {
  if (wanted === undefined) return [message];
  const found: Buffer[] = [];
  let at = 0;
  const varint = (): number => {
    const byte = message.readUInt8(at++);
    return byte < 128 ? byte : byte - 128 + 128 * varint();
  };
  while (at < message.length) {
    const tag = varint();
    const length = { 1: 8, 5: 4 }[tag & 7] ?? varint();
    if ((tag & 7) === 0) continue;
    if (tag >> 3 === wanted) found.push(...fields(message.subarray(at, at + length), ...rest));
    at += length;
  }
  return found;
}
