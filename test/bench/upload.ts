import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { startDaemon } from '../e2e/daemon.ts';
import { selfSigned } from '../support/self-signed.ts';
import type { BenchResult } from './bench.ts';
import { say } from './processes.ts';

const MIB = 1024 * 1024;
/** Time for which the origin reads nothing. A proxy without backpressure would fill its memory meanwhile. */
const STALL_MS = 2_000;

const peakMiB = (pid: number | undefined) =>
  Math.round(Number(/^VmHWM:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) / 1024);

/** Uploads a file with curl, and checks that it has arrived. Returns MiB/s, without the stall. */
async function upload(file: string, bytes: number, args: readonly string[]): Promise<number> {
  const startedAt = performance.now();
  const { stdout } = await promisify(execFile)('curl', ['-sSk', '--noproxy', '*', '-T', file, ...args]);
  if (stdout !== String(bytes)) throw new Error(`sent ${bytes} bytes, but the response is ${stdout}`);
  return Math.round(bytes / MIB / ((performance.now() - startedAt - STALL_MS) / 1000));
}

/** Measures speed and peak memory during large uploads. Arguments: the size in GiB, then `http`, `https` or `h2`. */
export async function run({
  cases: [gib = '2', ...only],
}: {
  cases: readonly string[];
}): Promise<BenchResult> {
  const bytes = Math.round(Number(gib) * 1024 * MIB);
  const directory = mkdtempSync(join(tmpdir(), 'presage-upload-'));
  const file = join(directory, 'sparse');
  writeFileSync(file, '');
  truncateSync(file, bytes);
  const origin = createServer({ requestTimeout: 0 }, async (request, response) => {
    await sleep(STALL_MS);
    let received = 0;
    for await (const { length } of request) received += length;
    response.end(String(received));
  });
  await once(origin.listen(0, '127.0.0.1'), 'listening');
  const direct = `http://127.0.0.1:${(origin.address() as AddressInfo).port}`;
  const { certificate, key } = selfSigned(directory);
  const daemon = await startDaemon(join(directory, 'data'), [
    ...['--origin', direct, '--http', 'http://127.0.0.1:0,https://127.0.0.1:0'],
    ...['--http-tls-certificate', certificate, '--http-tls-key', key],
  ]);
  try {
    const [plain = '', secure = ''] = daemon.ready.http?.split(',') ?? [];
    const peer = await upload(file, bytes, [direct]);
    const memoryMiB = [peakMiB(daemon.process.pid)];
    say(`${gib} GiB directly: ${peer} MiB/s; the idle daemon took up to ${memoryMiB[0]} MiB`);
    const clients = {
      http: [plain],
      https: [secure, '--http1.1', '-H', 'Transfer-Encoding: chunked'],
      h2: [secure, '--http2'],
    };
    const runs: number[] = [];
    for (const [name, args] of Object.entries(clients)) {
      if (only.length > 0 && !only.includes(name)) continue;
      runs.push(await upload(file, bytes, args));
      memoryMiB.push(peakMiB(daemon.process.pid));
      say(`${name}: ${runs.at(-1)} MiB/s, peak so far ${memoryMiB.at(-1)} MiB`);
    }
    const [ours = 0] = runs;
    const result = { name: 'upload', unit: 'MiB/s', ours, peer, ratio: ours / peer, runs, memoryMiB };
    return result;
  } finally {
    await daemon.stop('SIGKILL');
    origin.close();
    rmSync(directory, { recursive: true, force: true });
  }
}
