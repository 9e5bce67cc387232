// What the converters of sampled logs share.
import { hash } from 'node:crypto';

export interface Row {
  readonly client: string;
  /** Unix s. */
  readonly time: number;
  readonly url: string;
  readonly bytes: number;
}

/** Whether a name is in a sample of some sixteenths of all names. The published figures depend on this exact hash. */
export const isSampled = (name: string, sixteenths: number): boolean =>
  Number.parseInt(hash('sha256', `keep ${name}`).charAt(0), 16) < sixteenths;

/** Returns an access log of tab-separated values, in the order of time. */
export function logOf(rows: readonly Row[]): Buffer {
  if (rows.length === 0) throw new Error('the source has no usable request');
  const lines = rows
    .toSorted((a, b) => a.time - b.time)
    .map(({ client, time, url, bytes }) => `${client}\t${time}\t${url}\t200\t${bytes}\n`);
  return Buffer.from(`host\ttime\turl\tresponse\tbytes\n${lines.join('')}`);
}
