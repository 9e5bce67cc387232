import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { isIPv6 } from 'node:net';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Log } from '../../../protocol/core/ports/log.ts';
import type { Metrics } from '../../../protocol/core/ports/metrics.ts';
import type { Endpoint } from '../../config/units.ts';
import type { LogEntry } from './formats/entry.ts';
import { parseLine } from './formats/parser.ts';
import { textOf } from './lines.ts';

/** Maximum number of entries per delivery. Further entries are dropped and counted. */
const WAITING_MAX = 5000;
const DELIVERY_MS = 250;
/** Maximum number of malformed messages logged per minute. The metric counts all of them. */
const COMPLAINTS_MAX = 3;
const COMPLAINTS_MS = 60_000;

const PRIORITY = /^<\d{1,3}>/;
/** RFC 5424, 6: version, timestamp, host, application, process, message id, structured data. */
const MODERN =
  /^1 \S{1,48} \S{1,255} \S{1,48} \S{1,128} \S{1,32} (?:-|(?:\[(?:[^\]\\]|\\.){0,4096}\])+)(?: |$)/;
/** RFC 3164, 4.1: timestamp, optional host, tag. */
const LEGACY = /^[A-Z][a-z]{2} [ \d]\d \d\d:\d\d:\d\d (?:[^\s:[]{1,255} )?[^\s:[]{1,64}(?:\[\d{1,10}\])?: ?/;

export interface SyslogOptions {
  readonly listen: Endpoint;
  /** Default host name, for lines without one. */
  readonly host?: string | undefined;
}

export interface SyslogParts {
  readonly clock: Clock;
  readonly log: Log;
  readonly metrics: Metrics;
  /** Called with the entries received since the last delivery. Must not throw. */
  receive(entries: readonly LogEntry[]): void;
}

export interface SyslogListener {
  readonly address: Endpoint;
  close(): Promise<void>;
}

/** Strips the header, if any, from a syslog message (RFC 3164, which nginx sends, or RFC 5424). */
export function payloadOf(message: string): string {
  const body = message.replace(PRIORITY, '');
  const header = MODERN.exec(body) ?? LEGACY.exec(body);
  // RFC 5424 lets a byte order mark announce UTF-8.
  return body
    .slice(header?.[0].length ?? 0)
    .replace(/^\ufeff/, '')
    .trimEnd();
}

/** Returns the number of datagrams that Linux has dropped at a local port, or 0 on other systems. */
async function kernelDrops({ host, port }: Endpoint): Promise<number> {
  const sockets = await readFile(`/proc/net/udp${isIPv6(host) ? 6 : ''}`, 'latin1').catch(() => '');
  const row = new RegExp(`^ *\\d+: \\w+:0*${port.toString(16)} .* (\\d+) *$`, 'im');
  return Number(row.exec(sockets)?.[1] ?? 0);
}

/**
 * Receives access logs in a format without a header over UDP from caches in front of Presage. Senders are not authenticated and
 * can fake demand, so listen only on loopback or a private network. Throws `CONFIG_INVALID` if it cannot listen.
 */
export async function listenSyslog(options: SyslogOptions, parts: SyslogParts): Promise<SyslogListener> {
  const { clock, log, metrics, receive } = parts;
  const { host, port } = options.listen;
  const socket = createSocket({ type: isIPv6(host) ? 'udp6' : 'udp4' });
  let waiting: LogEntry[] = [];
  let cancel: (() => void) | undefined;
  let complaints = 0;
  let complaintsSince = clock.monotonic();
  let overflows = 0;

  const countOverflows = async () => {
    const total = await kernelDrops(address);
    if (total <= overflows) return;
    metrics.count('syslog_dropped_total', {}, total - overflows);
    overflows = total;
  };
  const deliver = () => {
    void countOverflows();
    cancel = undefined;
    const batch = waiting;
    waiting = [];
    if (batch.length > 0) receive(batch);
  };
  const complain = (reason: string) => {
    metrics.count('errors_total', { code: 'INPUT_MALFORMED' });
    if (clock.monotonic() - complaintsSince > COMPLAINTS_MS) {
      complaints = 0;
      complaintsSince = clock.monotonic();
    }
    complaints += 1;
    if (complaints <= COMPLAINTS_MAX) log.warn('malformed syslog message', { reason });
  };
  socket.on('message', (datagram) => {
    const entry = parseLine(payloadOf(textOf(datagram)), options.host ?? '');
    if (typeof entry === 'string') return complain(entry);
    if (waiting.length >= WAITING_MAX) return metrics.count('syslog_dropped_total');
    waiting.push(entry);
    cancel ??= clock.after(DELIVERY_MS, deliver);
  });
  await once(socket.bind(port, host), 'listening').catch((error: Error) => {
    const message = `ingest.syslog: cannot listen on ${host}:${port}: ${error.message}`;
    throw new PresageError('CONFIG_INVALID', message, {}, error);
  });
  socket.on('error', (error) => log.error('syslog socket failed', { error }));
  const address = { host, port: socket.address().port };
  return {
    address,
    async close() {
      await new Promise<void>((resolve) => socket.close(() => resolve()));
      cancel?.();
      deliver();
    },
  };
}
