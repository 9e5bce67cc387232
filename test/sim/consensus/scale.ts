import { parseArgs } from 'node:util';
import { forEachSlot } from '../../../protocol/consensus/agreement/bitfield.ts';
import { blocksOf } from '../../../protocol/consensus/agreement/compact-echo.ts';
import {
  type ConsensusMessage,
  ECHO_BLOCK_SLOTS,
  encodeConsensus,
  type SlotDigest,
} from '../../../protocol/consensus/agreement/messages.ts';
import { Scenario } from './scenario.ts';

/** Checks that large clusters agree on a reliable network. Prints the bytes sent per PoP and height, without bodies. */
const { values } = parseArgs({
  options: {
    pops: { type: 'string', default: '30,100,300' },
    seed: { type: 'string', default: '1' },
    liars: { type: 'string', default: '0' },
  },
});

/** Returns the size of a message as it was sent, with plain ECHOs, and with compact ECHOs. */
function bytesOf(message: ConsensusMessage): readonly [published: number, plain: number, compact: number] {
  if (message.kind === 'propose') {
    const bytes = encodeConsensus({ ...message, body: undefined }).length;
    return [bytes, bytes, bytes];
  }
  const published = encodeConsensus(message).length;
  if (message.kind === 'echo') {
    const { height, echoes } = message;
    const blocks = blocksOf(height, echoes);
    return [published, published, encodeConsensus({ kind: 'compact-echo', height, blocks }).length];
  }
  if (message.kind !== 'compact-echo') return [published, published, published];
  const echoes: SlotDigest[] = [];
  for (const [block, slots, hash] of message.blocks) {
    forEachSlot(slots, ECHO_BLOCK_SLOTS, (bit) => echoes.push([block * ECHO_BLOCK_SLOTS + bit, hash]));
  }
  return [published, encodeConsensus({ kind: 'echo', height: message.height, echoes }).length, published];
}

for (const pops of values.pops.split(',').map(Number)) {
  const byKind = new Map<string, number>();
  const total: [number, number, number] = [0, 0, 0];
  const outcome = new Scenario({
    seed: Number(values.seed),
    pops,
    calm: { liars: Number(values.liars) },
    published: (message) => {
      const bytes = bytesOf(message);
      byKind.set(message.kind, (byKind.get(message.kind) ?? 0) + bytes[0]);
      for (const at of [0, 1, 2] as const) total[at] += bytes[at];
    },
  }).run();
  const shares = pops * outcome.heights;
  const each = (bytes: number) => `${(bytes / shares / 1000).toFixed(2)} kB`;
  const kinds = [...byKind].map(([kind, bytes]) => `${kind} ${each(bytes)}`).join(', ');
  process.stdout.write(
    `${pops} PoPs, ${outcome.liars} Byzantine: ${outcome.broken ?? 'agreed'}, ${outcome.heights} heights in ` +
      `${Math.round(outcome.convergedMs)} ms; sent per PoP and height ${each(total[0])} (all ECHOs plain ` +
      `${each(total[1])}, all compact ${each(total[2])}; received: ${(total[0] / outcome.heights / 1e6).toFixed(2)} ` +
      `against ${(total[1] / outcome.heights / 1e6).toFixed(2)} MB): ${kinds}; ${process.uptime().toFixed(0)} s\n`,
  );
}
