import { readFileSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { attempt } from '../../protocol/core/attempt.ts';
import type { MachineUse } from '../../protocol/routing/load-meter.ts';

const MEGABIT_BYTES = 125_000;
/** Column of the sent bytes in /proc/net/dev, after the name. */
const SENT = 8;

function read(path: string): string {
  return attempt(() => readFileSync(path, 'latin1')) ?? '';
}

/** Returns the interface with one of the addresses, or behind NAT that of the default route; none for loopback. */
function interfaceOf(addresses: readonly string[]): string | undefined {
  if (addresses.every((address) => address.startsWith('127.') || address === '::1')) return undefined;
  const routed = /^(\S+)\t0{8}\t/m.exec(read('/proc/self/net/route'))?.[1];
  try {
    const owns = ({ address, internal }: { address: string; internal: boolean }) =>
      !internal && addresses.includes(address);
    return Object.entries(networkInterfaces()).find(([, own]) => own?.some(owns))?.[0] ?? routed;
  } catch {
    // A sandbox may forbid the list.
    return routed;
  }
}

/** Returns a function that measures the link of these addresses since its previous call. Only Linux tells. */
export function linkUse(addresses: readonly string[]): () => MachineUse['link'] {
  const name = interfaceOf(addresses);
  if (name === undefined) return () => undefined;
  const sent = () => {
    const rows = read('/proc/self/net/dev')
      .split('\n')
      .map((line) => line.trim().split(/[:\s]+/));
    return Number(rows.find(([first]) => first === name)?.[1 + SENT]);
  };
  let last = sent();
  return () => {
    const before = last;
    last = sent();
    // The virtual interfaces of many hosts state -1.
    const megabits = Number(read(`/sys/class/net/${name}/speed`));
    return last >= before
      ? { sentBytes: last - before, speed: megabits > 0 ? megabits * MEGABIT_BYTES : undefined }
      : undefined;
  };
}
