import { once } from 'node:events';
import { connect } from 'node:http2';
import { type AddressInfo, createServer } from 'node:net';
import { text } from 'node:stream/consumers';
import { describe, expect, it, onTestFinished } from 'vitest';
import { headerOf } from '../../../../node/http/messages/messages.ts';
import { freePort } from '../../../support/ports.ts';
import { Site } from './site.ts';

describe('HTTP/2 without TLS', () => {
  it("decodes nghttp2's Huffman code for every valid byte, while its table overflows", async () => {
    const site = new Site();
    const server = createServer({ noDelay: true }, (socket) => site.fastPath.serve(socket));
    await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
    const session = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
    onTestFinished(() => {
      session.destroy();
      server.close();
      site.slowPath.close();
    });
    // The letters make the Huffman code shorter than the text, so that nghttp2 chooses it.
    const padded = (byte: number) => `e${String.fromCharCode(byte === 127 ? 9 : byte)}${'e'.repeat(20)}`;
    const values = Array.from({ length: 28 }, (_, n) =>
      Array.from({ length: 8 }, (_, k) => padded(32 + 8 * n + k)).join(''),
    );
    const sent = [...values, ...values.toReversed()];
    for (const value of sent)
      expect(await text(session.request({ ':path': '/miss', x: value }))).toBe('/miss');
    expect(site.passed.map((request) => headerOf(request, 'x'))).toEqual(sent);
  });
});
