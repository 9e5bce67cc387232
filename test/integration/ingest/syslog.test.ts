import { execFileSync } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { LogEntry } from '../../../node/ingest/logs/formats/entry.ts';
import { listenSyslog, type SyslogListener } from '../../../node/ingest/logs/syslog.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { CountingMetrics, StepClock, silentLog } from '../../support/step-clock.ts';

const LINE = '192.0.2.7 - - [17/May/2015:10:05:03 +0000] "GET /a HTTP/1.1" 200 5 "-" "agent"';

describe('listenSyslog', () => {
  let listener: SyslogListener;
  let metrics: CountingMetrics;
  let received: LogEntry[];
  beforeEach(async () => {
    metrics = new CountingMetrics();
    received = [];
    listener = await listenSyslog(
      { listen: { host: '127.0.0.1', port: 0 }, host: 'www.example' },
      { clock: systemClock, log: silentLog, metrics, receive: (batch) => received.push(...batch) },
    );
  });
  afterEach(() => listener.close());

  const send = async (messages: readonly (string | Uint8Array)[]) => {
    const socket = createSocket('udp4');
    for (const message of messages) {
      await new Promise((resolve) => socket.send(message, listener.address.port, '127.0.0.1', resolve));
    }
    socket.close();
  };

  it('accepts messages from nginx and counts malformed ones', async () => {
    await send([
      `<190>May 17 10:05:03 edge nginx: ${LINE}`,
      '<190>May 17 10:05:03 edge nginx: rubbish',
      new Uint8Array(60_000).fill(0xff),
      '',
      `<190>1 - edge nginx - - - {"at":1431857103000,"client":"c","url":"/b","host":"other"}`,
    ]);
    await expect.poll(() => received.length).toBe(2);
    expect(received.map(({ host, url }) => host + url)).toEqual(['www.example/a', 'other/b']);
    await expect.poll(() => metrics.counts.get('errors_total INPUT_MALFORMED')).toBe(3);
  });

  it.runIf(process.platform === 'linux')('counts the datagrams that the kernel drops', async () => {
    // The listener cannot read while this process waits.
    execFileSync('bash', [
      '-c',
      `for n in {1..2000}; do echo '${LINE}'; done >/dev/udp/127.0.0.1/${listener.address.port}`,
    ]);
    await expect.poll(() => received.length + (metrics.counts.get('syslog_dropped_total') ?? 0)).toBe(2000);
  });

  it('delivers queued entries when it closes', async () => {
    await listener.close();
    listener = await listenSyslog(
      { listen: { host: '127.0.0.1', port: 0 }, host: 'www.example' },
      { clock: new StepClock(), log: silentLog, metrics, receive: (batch) => received.push(...batch) },
    );
    await send([LINE, 'rubbish']);
    await expect.poll(() => metrics.counts.get('errors_total INPUT_MALFORMED')).toBe(1);
    expect(received).toEqual([]);
    await listener.close();
    expect(received).toHaveLength(1);
    listener = await listenSyslog(
      { listen: { host: '127.0.0.1', port: 0 } },
      { clock: systemClock, log: silentLog, metrics, receive: () => undefined },
    );
  });

  it('throws CONFIG_INVALID if the address is in use', async () => {
    const parts = { clock: systemClock, log: silentLog, metrics, receive: () => undefined };
    await expect(listenSyslog({ listen: listener.address }, parts)).rejects.toMatchObject({
      code: 'CONFIG_INVALID',
    });
  });
});
