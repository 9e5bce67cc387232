import type { Key16, ResourceKey, SiteId } from '../../../protocol/core/ids.ts';
import { SEQUENCE_PROTOCOL } from '../../../protocol/placement/sequences/messages.ts';
import { RequestSequences } from '../../../protocol/placement/sequences/sequences.ts';
import { AHEAD } from '../../../protocol/placement/sequences/store.ts';
import { called } from '../cluster.ts';
import { mustHold, roundTrip, type Target } from '../target.ts';

const { request, reply } = SEQUENCE_PROTOCOL;
const site = 'files' as SiteId;
const visit = Array.from({ length: 24 }, (_, file) => String(10 + file).repeat(16) as Key16);

/** Gives the same reply to each question of a visit. */
function follow(input: Uint8Array): void {
  const { files: named, hasMore } = roundTrip(reply.decode, reply.encode)(input);
  const files = named.map(([file]) => file);
  const sequences = new RequestSequences<Key16, string>({ has: () => false, holders: () => ['peer'] });
  for (const file of visit) {
    const { likely, questions } = sequences.requested([{ site, client: 1, file, isCold: true }], 0);
    for (const question of questions) sequences.answered(question, { files, hasMore }, 0);
    mustHold(likely.length <= AHEAD, 'too many files are copied');
    mustHold(
      likely.every((one) => one.chance < 1 && files.includes(one.file)),
      'a copy has no reason',
    );
  }
}

export const sequenceTargets: readonly Target[] = [
  {
    name: 'trail-request',
    shape: 'messagepack',
    seeds: [request.encode({ site, recent: visit.slice(0, 8) })],
    run: called(SEQUENCE_PROTOCOL),
  },
  {
    name: 'trail-reply',
    shape: 'messagepack',
    seeds: [
      reply.encode({ files: visit.map((file) => [file, 'shop.example/a' as ResourceKey]), hasMore: true }),
    ],
    run: follow,
  },
];
