import { existsSync, mkdirSync, readFileSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { accessLine } from '../../../../node/admin/telemetry/access-line.ts';
import { AccessLog } from '../../../../node/admin/telemetry/access-log.ts';
import type { Config } from '../../../../node/config/config.ts';
import type { FinishedRequest } from '../../../../node/http/cache/observation.ts';
import { parseCombined } from '../../../../node/ingest/logs/formats/combined.ts';
import { parseJsonLine } from '../../../../node/ingest/logs/formats/json-lines.ts';
import { systemClock as clock } from '../../../../node/platform/clock.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { scratch } from '../../../e2e/daemon.ts';
import { CountingMetrics, silentLog } from '../../../support/step-clock.ts';

const NOW = Date.UTC(2027, 0, 5, 7, 8, 9);
const COMBINED = { format: 'combined', client: 'address' } as const;

const request = (url = '/a?b=c', headers: string[] = [], address = '::ffff:192.0.2.7'): FinishedRequest => ({
  head: { method: 'GET', url, httpVersionMajor: 2, rawHeaders: [':authority', 'a.example', ...headers] },
  client: { address } as FinishedRequest['client'],
  site: undefined,
  status: 200,
  bytes: 12,
  cache: 'hit',
  durationMs: 0.5,
  mirrored: false,
});

describe('accessLine', () => {
  it('escapes quotes and control characters in the combined format', () => {
    expect(accessLine(request('/"', ['User-Agent', 'a\n\x1b\\']), NOW, COMBINED)).toBe(
      '192.0.2.7 - - [05/Jan/2027:07:08:09 +0000] "GET /\\x22 HTTP/2.0" 200 12 "-" "a\\x0A\\x1B\\x5C"\n',
    );
  });

  it('writes lines that Presage can import', () => {
    const entry = { at: NOW, client: '192.0.2.7', host: 'a.example', url: '/a?b=c', status: 200, bytes: 12 };
    expect(parseCombined(accessLine(request(), NOW, COMBINED), 'a.example')).toMatchObject(entry);
    expect(parseJsonLine(accessLine(request(), NOW, { ...COMBINED, format: 'json' }), '')).toMatchObject(
      entry,
    );
  });

  it('removes credentials from the URL and the referrer', () => {
    const line = accessLine(
      request('/a?b=c&Presage-Signature=secret', ['referer', '/?token=secret']),
      NOW,
      COMBINED,
    );
    expect(line).toContain('?b=c&');
    expect(line).not.toContain('secret');
  });

  it.each([
    ['::ffff:192.0.2.7', '192.0.2.0'],
    ['2001:db8:1:2::3', '2001:db8:1::'],
  ])('shortens %s to its network', (address, network) => {
    expect(accessLine(request('/', [], address), NOW, { ...COMBINED, client: 'network' }).split(' ')[0]).toBe(
      network,
    );
  });
});

describe('AccessLog', () => {
  async function open(options: Partial<Config['accessLog']> = {}) {
    const dataDir = scratch(onTestFinished);
    const deps = {
      clock,
      random: seededRandom(1),
      log: { ...silentLog, error: vi.fn() },
      metrics: new CountingMetrics(),
    };
    const accessLog = await AccessLog.open(
      { dataDir, accessLog: { ...COMBINED, sample: 1, file: undefined, ...options } },
      deps,
    );
    const dropped = () => deps.metrics.counts.get('access_log_dropped_total') ?? 0;
    return { accessLog, dropped, errors: deps.log.error, file: join(dataDir, 'access.log') };
  }
  const countLines = (file: string) => readFileSync(file, 'utf8').split('\n').length - 1;

  it('writes the configured share of the requests', async () => {
    const { accessLog, file } = await open({ sample: 0.1 });
    for (let sent = 0; sent < 10_000; sent += 1) accessLog.write(request());
    await accessLog.close();
    expect(countLines(file) / 10_000).toBeCloseTo(0.1, 1);
  });

  it('drops and counts lines that arrive faster than the disk takes them', async () => {
    const { accessLog, file, dropped } = await open();
    for (let sent = 0; sent < 1_000; sent += 1) accessLog.write(request('/'.repeat(8_000)));
    await accessLog.close();
    expect(dropped()).toBeGreaterThan(0);
    expect(countLines(file) + dropped()).toBe(1_000);
  });

  it.skipIf(!existsSync('/dev/full'))('reports a full disk once', async () => {
    const { accessLog, errors, dropped } = await open({ file: '/dev/full' });
    for (const count of [1, 2]) {
      accessLog.write(request());
      await expect.poll(dropped).toBe(count);
    }
    await accessLog.close();
    expect(errors).toHaveBeenCalledOnce();
  });

  it('keeps the previous file if the path cannot be reopened', async () => {
    const { accessLog, file, errors } = await open();
    renameSync(file, `${file}.1`);
    mkdirSync(file);
    accessLog.reopen();
    accessLog.write(request());
    await accessLog.close();
    expect(countLines(`${file}.1`)).toBe(1);
    expect(errors).toHaveBeenCalledOnce();
  });

  it('names the setting if the file cannot be opened', async () => {
    await expect(open({ file: '/dev/null/access.log' })).rejects.toThrow(/accessLog.file: ENOTDIR/);
  });
});
