import { spawn } from 'node:child_process';
import { mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { HeldPromise } from '../../node/cli/demo/report/promises.ts';
import type { DemoReport } from '../../node/cli/demo/report/report.ts';
import { seededRandom } from '../../protocol/core/ports/random.ts';
import { PRESAGE } from '../e2e/daemon.ts';

const SPAN_MS = 1_800_000;
const START = Date.UTC(2015, 4, 17, 10);

/** Generates half an hour of requests for 30 pages and their images, in the combined log format. */
function combinedLog(lines: number): string {
  const random = seededRandom(5);
  const hosts = ['a.ac.uk', 'b.co.jp', 'c.com.au', 'd.ca', 'e.com', 'f.net', 'g.org', 'h.de'];
  return Array.from({ length: lines }, (_, i) => {
    const at = new Date(START + (i * SPAN_MS) / lines).toUTCString().split(/[ ,]+/);
    const page = Math.floor(30 * random.float() ** 2);
    const file = random.float() < 0.3 ? `page-${page}.html` : `page-${page}/image-${random.uint32() % 4}.png`;
    const time = `${at[1]}/${at[2]}/${at[3]}:${at[4]} +0000`;
    const host = `client-${random.uint32() % 40}.${hosts[random.uint32() % hosts.length]}`;
    return `${host} - - [${time}] "GET /${file} HTTP/1.1" 200 ${2_000 + page * 997} "-" "test"`;
  }).join('\n');
}

describe('presage demo', () => {
  let directory: string;
  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), 'presage-e2e-'));
  });
  afterEach(() => rm(directory, { recursive: true, force: true }));

  const run = (args: readonly string[], interruptAt?: string) =>
    new Promise<{ code: number | null; stdout: string; stderr: string }>((resolve) => {
      const child = spawn(process.execPath, [PRESAGE, 'demo', ...args], {
        env: { ...process.env, TMPDIR: directory },
      });
      let stdout = '';
      let stderr = '';
      let interrupted = false;
      child.stdout.setEncoding('utf8').on('data', (text: string) => {
        stdout += text;
      });
      child.stderr.setEncoding('utf8').on('data', (text: string) => {
        stderr += text;
        // Send SIGINT only once, to test that one Ctrl-C is enough.
        if (interruptAt === undefined || interrupted || !stderr.includes(interruptAt)) return;
        interrupted = child.kill('SIGINT');
      });
      child.on('close', (code) => resolve({ code, stdout, stderr }));
    });

  it('replays a log on three daemons, purges, kills one and reports in one JSON object', async () => {
    const log = join(directory, 'access.log');
    await writeFile(log, combinedLog(400));
    const { code, stdout, stderr } = await run(['--log', log, '--pops', '3', '--speed', '300', '--json']);
    const report = JSON.parse(stdout) as DemoReport & { promises: HeldPromise[] };
    expect(report, stderr).toMatchObject({ load: 'log', requests: 400, pops: 3, decisionsIdentical: true });
    expect(report.purgeMs).toBeGreaterThan(0);
    expect(report.originBytes).toBeGreaterThan(0);
    // The log is too short to learn from, so the promises about mirroring may fail.
    const broken = report.promises.filter(({ held }) => !held).map(({ name }) => name);
    const learned = ['mirrored', 'hit ratio'];
    expect(broken.filter((name) => !learned.some((word) => name.includes(word)))).toEqual([]);
    expect(code).toBe(broken.length === 0 ? 0 : 1);
  });

  it('stops on Ctrl-C and leaves no directory behind', async () => {
    const { code, stdout } = await run(['--pops', '2', '--json'], 'Readers browse');
    expect([code, stdout]).toEqual([130, '']);
    expect((await readdir(directory)).filter((name) => name.startsWith('presage-demo-'))).toEqual([]);
  });
});
