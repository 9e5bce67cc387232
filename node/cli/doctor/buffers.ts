import { readFileSync } from 'node:fs';
import { attempt } from '../../../protocol/core/attempt.ts';
import { type Finding, warning } from './finding.ts';

const MIB = 2 ** 20;

/** Returns the largest buffers that Linux gives a connection for receiving and for sending, bytes. */
export function tcpBuffers(): number[] | undefined {
  const largest = (name: string): number =>
    Number(readFileSync(`/proc/sys/net/ipv4/${name}`, 'latin1').trim().split(/\s+/)[2]);
  return attempt(() => ['tcp_rmem', 'tcp_wmem'].map(largest));
}

/** Warns if the buffers keep one transfer with a peer below `wanted` bytes per second. Each round trip moves about half a buffer. */
export function checkBuffers(
  peers: readonly { readonly name: string; readonly roundTripMs: number | null }[],
  wanted: number,
  buffers: readonly number[] | undefined,
): Finding[] {
  const [farthest] = peers.toSorted((a, b) => (b.roundTripMs ?? 0) - (a.roundTripMs ?? 0));
  if (!buffers || !farthest?.roundTripMs) return [];
  const rate = (500 * Math.min(...buffers)) / farthest.roundTripMs;
  // Only half is worth a change of the machine.
  if (rate >= wanted / 2) return [];
  const bytes = 2 ** Math.ceil(Math.log2((wanted * farthest.roundTripMs) / 500));
  return [
    warning(
      `TCP's buffers limit a large file to about ${(rate / MIB).toFixed(0)} MiB/s between this PoP and ${farthest.name}`,
      `On all PoPs, run: sysctl -w net.ipv4.tcp_rmem='4096 131072 ${bytes}' net.ipv4.tcp_wmem='4096 16384 ${bytes}'`,
    ),
  ];
}
