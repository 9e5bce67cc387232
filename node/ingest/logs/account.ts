import { networkOf } from '../../platform/address.ts';
import { bytes, counted, percent } from '../../platform/terminal.ts';
import type { LogEntry } from './formats/entry.ts';

/** Why a line is left out. */
const REASONS = {
  malformed: 'malformed',
  shield: 'sent by another cache of the same CDN',
  bypass: 'bypassed the cache; --include-bypassed counts them',
  method: 'not GET',
  'not-modified': 'not modified (304)',
  status: 'another status than 200 or 206, or none',
  empty: 'no body, or no size',
} as const;
export type Omission = keyof typeof REASONS;

/** Clients are counted up to this number. */
const CLIENTS_MAX = 1_000_000;
/** Number of unknown cache results that a warning names. */
const RESULTS_MAX = 5;
/** From this number of requests on, it is suspicious if one network has this share of them. */
const CROWDED = { requests: 100, share: 0.9 };

/** The field `input` in the JSON of `simulate` and `ingest`. */
export interface InputReport {
  readonly lines: number;
  readonly used: number;
  readonly leftOut: readonly { readonly reason: Omission; readonly lines: number; readonly bytes: number }[];
  readonly clients: number;
  readonly networks: number;
  readonly warnings: readonly string[];
}

/** Counts what becomes of the lines of logs, so that a result says what it stands for. */
export class LogAccount {
  readonly #includesBypassed: boolean;
  readonly #leftOut = new Map<Omission, { lines: number; bytes: number }>();
  readonly #clients = new Map<string, number>();
  readonly #unknownResults = new Set<string>();
  #used = 0;
  #usedBytes = 0;

  constructor(includesBypassed = false) {
    this.#includesBypassed = includesBypassed;
  }

  /** Returns why an entry is no demand for a cache. */
  omissionOf({ route }: LogEntry): Omission | undefined {
    return route === 'bypass' && this.#includesBypassed ? undefined : route;
  }

  use({ client, bytes: sent, unknownResult }: LogEntry): void {
    if (unknownResult && this.#unknownResults.size < RESULTS_MAX)
      this.#unknownResults.add(unknownResult.slice(0, 40));
    this.#used += 1;
    this.#usedBytes += sent;
    const requests = this.#clients.get(client);
    if (requests) this.#clients.set(client, requests + 1);
    // A substring would keep its line in memory.
    else if (this.#clients.size < CLIENTS_MAX) this.#clients.set(Buffer.from(client).toString(), 1);
  }

  /** Returns the number of lines with this reason so far. */
  leaveOut(reason: Omission, sent = 0): number {
    const sums = this.#leftOut.getOrInsertComputed(reason, () => ({ lines: 0, bytes: 0 }));
    sums.bytes += sent;
    return ++sums.lines;
  }

  report(): InputReport {
    const leftOut = [...this.#leftOut]
      .map(([reason, sums]) => ({ reason, ...sums }))
      .sort((a, b) => b.lines - a.lines);
    const networks = new Map<string, number>();
    for (const [client, requests] of this.#clients) {
      const network = networkOf(client) || client;
      networks.set(network, (networks.get(network) ?? 0) + requests);
    }
    return {
      lines: leftOut.reduce((sum, { lines }) => sum + lines, this.#used),
      used: this.#used,
      leftOut,
      clients: this.#clients.size,
      networks: networks.size,
      warnings: [...this.#warnings(networks, leftOut)],
    };
  }

  *#warnings(networks: ReadonlyMap<string, number>, leftOut: InputReport['leftOut']): Iterable<string> {
    for (const [network, requests] of networks)
      if (requests >= Math.max(CROWDED.requests, CROWDED.share * this.#used))
        yield `${percent(requests / this.#used)} of the requests come from the network of ${network}, and count for one region. ` +
          'If that is a load balancer, log the forwarded address, and name it with --format';
    if (this.#unknownResults.size > 0)
      yield `lines with these unknown cache results count as cacheable: ${[...this.#unknownResults].join(', ')}. ` +
        'If they bypassed the cache, remove them from the log';
    const otherBytes = leftOut.reduce((sum, one) => sum + (one.reason === 'shield' ? 0 : one.bytes), 0);
    if (otherBytes > this.#usedBytes)
      yield `the result covers only ${percent(this.#usedBytes / (this.#usedBytes + otherBytes))} of the bytes in the log`;
  }
}

export function inputLines({ lines, used, leftOut, clients, networks }: InputReport): string[] {
  const senders = `${clients < CLIENTS_MAX ? '' : 'at least '}${counted(clients, 'client')} in ${counted(networks, 'network')}`;
  return [
    `Read ${counted(lines, 'line')}, and used ${used.toLocaleString('en')}, from ${senders}.`,
    ...leftOut.map(
      (one) =>
        `Left out ${counted(one.lines, 'line')}${one.bytes > 0 ? ` for ${bytes(one.bytes)}` : ''}: ${REASONS[one.reason]}.`,
    ),
  ];
}
