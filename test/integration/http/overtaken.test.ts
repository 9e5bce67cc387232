import type { ServerResponse } from 'node:http';
import { describe, expect, it } from 'vitest';
import { type ServedFile, serveFile } from '../../support/served-file.ts';
import type { Handler } from './origin.ts';
import { edgeFor, server } from './origins/rig.ts';

describe('A body that breaks off after a write', () => {
  const SIZE = 600_000;

  it.each([
    ['a shared one', 1, {}],
    ['one from two origins', 2, {}],
    ['one from two origins, under bypass', 2, { bypass: true }],
  ])('is not continued by its validator: %s', async (_, origins, settings) => {
    const file: ServedFile = {
      body: Buffer.alloc(SIZE, 'a'),
      etag: '"1"',
      headers: { 'cache-control': 'max-age=600' },
    };
    const first = Promise.withResolvers<ServerResponse>();
    const handler: Handler = (message, response) => {
      if (message.method === 'PUT') return void response.writeHead(204).end();
      first.resolve(response);
      return serveFile(file, message, response);
    };
    const urls = await Promise.all(Array.from({ length: origins }, async () => (await server(handler)).url));
    const lines = Object.entries(settings).map(([name, value]) => `${name} = ${value}`);
    const edge = await edgeFor([`origin = ${JSON.stringify(urls)}`, ...lines].join('\n'));
    file.held = new Promise(() => undefined);
    const readers = [await fetch(`${edge.url}/file`)];
    if (origins === 1) readers.push(await fetch(`${edge.url}/file`));
    const bodies = readers.map((reader) => reader.text().catch(() => 'cut'));
    Object.assign(file, { body: Buffer.alloc(SIZE, 'b'), held: undefined });
    await fetch(`${edge.url}/file`, { method: 'PUT', body: 'b' });
    (await first.promise).destroy();
    for (const body of await Promise.all(bodies)) expect(body.slice(0, 3) + body.slice(-3)).toBe('cutcut');
  });
});
