import { randomBytes, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { createServer } from 'node:tls';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { createCertificate, fingerprintOf } from '../../../../node/http/transfer/certificate.ts';
import { codeOf } from '../../../../protocol/core/errors.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { CHUNK_BYTES } from '../../../../protocol/core/ports/blobs.ts';
import { manifestOf } from '../../../contract/storage/blobs/contract.ts';
import { freePort } from '../../../support/ports.ts';
import { introduce, openTransferPop, type TransferPop } from './pop.ts';

const SOURCE = 'source' as PopId;
const HALF = CHUNK_BYTES / 2;

let relay: TransferPop;
let last: TransferPop;
beforeAll(async () => {
  [relay, last] = await Promise.all([openTransferPop(1), openTransferPop(2)]);
  introduce(relay, last);
});
afterAll(() => Promise.all([relay.close(), last.close()]));

/** Starts a holder for the relay. It sends the first half of a chunk, and the second when that is known. */
async function startSource(first: Buffer, second: Promise<Buffer>): Promise<void> {
  const { certificate: cert, key } = await createCertificate(SOURCE);
  const fingerprint = fingerprintOf(new X509Certificate(cert));
  const server = createServer({ cert, key }, (socket) => {
    socket
      .on('error', () => undefined)
      .once('data', async () => {
        socket.write(`HTTP/1.1 206 Partial Content\r\nContent-Length: ${CHUNK_BYTES}\r\n\r\n`);
        socket.write(first);
        socket.end(await second);
      });
  });
  onTestFinished(() => void server.close());
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  relay.transfers.admit(SOURCE, { fingerprint, addresses: [`/ip4/127.0.0.1/tcp/${port}`] });
}

describe('Forwarding of an arriving chunk', () => {
  it.each([
    ['reaches the next PoP before the chunk is complete', false, /^verified,verified$/],
    ['never completes a damaged chunk', true, /^CONTENT_MISMATCH,(WIRE_TRUNCATED|TRANSFER_UNREACHABLE)$/],
  ])('%s', async (_, isDamaged, expected) => {
    const bytes = randomBytes(CHUNK_BYTES);
    const manifest = manifestOf(bytes);
    const second = Promise.withResolvers<Buffer>();
    await startSource(bytes.subarray(0, HALF), second.promise);
    const results: Promise<string>[] = [];
    const begin = async ({ blobs, transfers }: TransferPop, from: PopId, token: string) => {
      const chunk = (await blobs.resume(manifest)).request(0);
      await new Promise<void>((begun) => {
        results.push(
          transfers
            .fetch(from, token, chunk, undefined, begun)
            .then(() => 'verified', codeOf)
            .finally(begun),
        );
      });
    };
    await begin(relay, SOURCE, 'token');
    await begin(last, relay.pop, relay.transfers.permit(last.pop, manifest.hash));
    second.resolve(isDamaged ? Buffer.alloc(HALF) : bytes.subarray(HALF));
    expect((await Promise.all(results)).join()).toMatch(expected);
  });
});
