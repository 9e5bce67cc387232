import { shownWaits } from '../../../protocol/admin/monitoring/waited.ts';
import { isCredential } from '../../../protocol/sites/key.ts';
import type { Config } from '../../config/config.ts';
import type { FinishedRequest } from '../../http/cache/observation.ts';
import { headerOf, hostOf } from '../../http/messages/messages.ts';
import { networkOf, plainAddress } from '../../platform/address.ts';
import { jsonText } from '../../platform/terminal.ts';

/** Formats a request that ended at `now`, Unix ms, as one line of the access log. */
export function accessLine(
  request: FinishedRequest,
  now: number,
  options: Pick<Config['accessLog'], 'format' | 'client'>,
): string {
  const { head, site, status, bytes, cache, mirrored, durationMs, waited } = request;
  const { address, region } = request.client;
  const { method } = head;
  const time = new Date(Math.ceil(now - durationMs));
  const client = options.client === 'network' ? networkOf(address) : plainAddress(address);
  const url = redact(head.url);
  const protocol = `HTTP/${head.httpVersion ?? (head.httpVersionMajor === 2 ? '2.0' : '1.1')}`;
  const referer = redact(headerOf(head, 'referer'));
  const userAgent = headerOf(head, 'user-agent');
  if (options.format === 'json') {
    const sent = { status, bytes, cache, mirrored, durationMs: Math.round(durationMs * 1000) / 1000 };
    const received = {
      time,
      client,
      region,
      site,
      host: hostOf(head),
      method,
      url,
      protocol,
      referer,
      userAgent,
    };
    return `${jsonText({ ...received, ...sent, waitedMs: waited && shownWaits(waited) })}\n`;
  }
  const [, day, month, year, clock] = time.toUTCString().split(' ');
  const start = `${client || '-'} - - [${day}/${month}/${year}:${clock} +0000]`;
  return `${start} ${quote(`${method} ${url} ${protocol}`)} ${status} ${bytes} ${quote(referer)} ${quote(userAgent)}\n`;
}

/** Removes signatures and tokens from a URL, which would give readers of the log access to private content. */
const redact = (url: string | undefined): string | undefined =>
  url?.replace(/(?<=[?&])([^=&?]+)=[^&]*/g, (parameter, name: string) =>
    isCredential(name.toLowerCase()) ? `${name}=REDACTED` : parameter,
  );

/** Escapes as nginx does, so that a client cannot forge fields or control a terminal. */
const quote = (text = '-'): string =>
  `"${text.replace(/[^ -~]|["\\]/g, (char) => `\\x${char.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0')}`)}"`;
