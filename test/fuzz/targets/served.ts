import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { type AddressInfo, connect, createServer } from 'node:net';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { FuzzedCluster } from '../cluster.ts';
import { mutateMessage } from '../message-pack.ts';
import { bytesOf, mustHold, type Target } from '../target.ts';

const wire = (text: string) => bytesOf(text.replaceAll('\n', '\r\n'));
const RESPONSES = [
  'HTTP/1.1 200 OK\nCache-Control: max-age=60\nETag: "a"\nVary: Accept-Language\nContent-Length: 4\n\nbody',
  'HTTP/1.1 103 Early Hints\nLink: </s.css>; rel=preload\n\nHTTP/1.1 200 OK\nContent-Type: text/html\nCDN-Cache-Control: max-age=9\nTransfer-Encoding: chunked\n\nb\n<img src=a>\n0\nX-Sum: 1\n\n',
  'HTTP/1.1 206 Partial\nCache-Control: max-age=60\nContent-Range: bytes 1-2/9\nContent-Length: 2\n\nab',
  'HTTP/1.1 301 Moved\nLocation: /b\nExpires: Fri, 01 Jan 2100 00:00:00 GMT\nNo-Vary-Search: params\nContent-Length: 0\n\n',
].map(wire);
const REQUESTS = [
  'GET /a?b HTTP/1.1\nHost: h\nRange: bytes=0-1,3-\nIf-Range: "a"\nAccept-Language: de, en;q=0.5\n\n',
  'HEAD /a HTTP/1.1\nHost: h\nX-Forwarded-For: 192.0.2.1, [::1]:5\nX-Forwarded-Proto: https\n\nGET /a HTTP/1.1\nHost: h\nIf-None-Match: "a"\n\n',
  'POST /a HTTP/1.1\nHost: h\nExpect: 100-continue\nTransfer-Encoding: chunked\n\n2\nab\n0\n\n',
  'GET http://h/a HTTP/1.0\nHost: h\nCache-Control: no-cache\nConnection: x-a\nX-A: 1\n\n',
].map(wire);
const words = ['\r\n', 'Content-Length: ', 'Connection: ', 'Upgrade: ', 'Trailer: ', 'Set-Cookie: ', '304'];

let started: Promise<EdgeUnderTest> | undefined;
let originResponse: Uint8Array;
let paths = 0;

async function start(): Promise<EdgeUnderTest> {
  const origin = createServer((socket) => {
    socket.on('error', () => undefined).once('data', () => socket.end(originResponse));
  });
  await once(origin.listen(0, '127.0.0.1'), 'listening');
  const { port } = origin.address() as AddressInfo;
  const under = await startEdge({ origin: `http://127.0.0.1:${port}`, options: { trusted: ['127.0.0.1'] } });
  process.on('exit', () => rmSync(under.directory, { recursive: true, force: true }));
  return under;
}

/** Sends bytes to a real edge, whose origin replies with `response`. Returns the statuses that the client gets. */
async function exchange(request: Uint8Array, response: Uint8Array): Promise<string> {
  started ??= start();
  const { port, metrics, index } = await started;
  originResponse = response;
  metrics.counts.clear();
  index.touched.length = 0;
  if (index.replicas.size > 100) index.replicas.clear();
  let received = '';
  const socket = connect(port, '127.0.0.1')
    .on('error', () => undefined)
    .end(request);
  socket.on('data', (data) => {
    received += data.toString('latin1');
  });
  await new Promise((closed) => socket.once('close', closed));
  mustHold(received === '' || /^HTTP\/1\.1 \d{3} /.test(received), 'the response has no status line');
  const internal = [...metrics.counts.keys()].find((name) => name.includes('INTERNAL'));
  mustHold(internal === undefined, `${internal}`);
  return String(received.match(/(?<=HTTP\/1\.1 )\d{3}/g)?.slice(0, 3));
}

/** Requests a new resource as a range, as a miss and as a hit. */
function serveResponse(input: Uint8Array): Promise<string> {
  const head = `GET /${paths++} HTTP/1.1\nHost: h\n`;
  return exchange(wire(`${head}Range: bytes=1-2\n\n${head}\n${head}\n`), input);
}

let random = seededRandom(0);
const sometimes = (_name: string, bytes: Uint8Array) =>
  random.float() < 0.5 ? mutateMessage(random, bytes) : bytes;
const tampered = FuzzedCluster.onDemand({
  // The original follows its mutations, so that the cluster makes progress.
  gossip: (topic, bytes) => [...Array.from({ length: 8 }, () => sometimes(topic, bytes)), bytes],
  request: sometimes,
  reply: sometimes,
});

/**
 * Mutates the real messages and replies of a PoP for a moment; the input only seeds the mutations. Unlike fixed seeds,
 * these messages have the right authors, times and heights, so they pass the checks that follow decoding.
 */
async function tamper(input: Uint8Array): Promise<void> {
  random = seededRandom(createHash('sha256').update(input).digest().readUInt32BE() ^ random.uint32());
  await (await tampered()).run(50);
}

/** Whole exchanges with a running edge or PoP. */
export const servedTargets: readonly Target[] = [
  {
    name: 'served-request',
    shape: 'text',
    seeds: REQUESTS,
    words,
    share: 0.3,
    run: (input) => exchange(input, RESPONSES[0]!),
  },
  { name: 'served-response', shape: 'text', seeds: RESPONSES, words, share: 0.1, run: serveResponse },
  { name: 'served-peer', shape: 'bytes', seeds: [bytesOf('seed')], share: 0.1, run: tamper },
];
