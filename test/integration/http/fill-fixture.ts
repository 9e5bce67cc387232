import { createHash } from 'node:crypto';
import { connect } from 'node:net';
import { request } from 'undici';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { type EdgeSetting, type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type Handler, type OriginUnderTest, startOrigin } from './origin.ts';

// The origin and the edge of the current test, between `begin` and `end`.
export let origin: OriginUnderTest;
export let under: EdgeUnderTest;
export const begin = async (handler: Handler, setting: Partial<EdgeSetting> = {}) => {
  origin = await startOrigin(handler);
  under = await startEdge({ origin: origin.url, ...setting });
};
export const end = async () => {
  await under.close();
  await origin.close();
};
export const get = async (path: string, headers: Record<string, string> = {}) => {
  const response = await request(under.url + path, { headers });
  return {
    status: response.statusCode,
    headers: response.headers,
    bytes: Buffer.from(await response.body.bytes()),
  };
};
export const keyOf = (path: string) =>
  key16Of(`127.0.0.1:${under.port}${path}` as ResourceKey, under.site.secret);
export const held = (path: string): readonly Replica[] => under.index.get(keyOf(path));
export const digest = (bytes: Uint8Array) => createHash('sha256').update(bytes).digest('hex');

/** Sends a request and reads nothing until `rest` is called. */
export function slowClient(path: string) {
  const socket = connect(under.port, '127.0.0.1');
  socket.pause();
  socket.write(`GET ${path} HTTP/1.1\r\nhost: 127.0.0.1:${under.port}\r\nconnection: close\r\n\r\n`);
  return {
    socket,
    async rest(): Promise<Buffer> {
      const parts: Buffer[] = [];
      for await (const part of socket) parts.push(part as Buffer);
      const all = Buffer.concat(parts);
      return all.subarray(all.indexOf('\r\n\r\n') + 4);
    },
  };
}
