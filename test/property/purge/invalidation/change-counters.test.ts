import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { ChangeCounters } from '../../../../node/http/threads/change-counters.ts';
import type { BlobHash, ResourceKey } from '../../../../protocol/core/ids.ts';
import { sliceKey } from '../../../../protocol/core/slices.ts';
import { shadowKey } from '../../../../protocol/sites/shadow-rules.ts';
import {
  OTHER_SITE,
  prefix,
  purgeAt,
  purgesOf,
  resource,
  SITE,
  url,
} from '../../../unit/purge/invalidation/pops.ts';

const REPLICA = { receivedAt: 1, content: 'b'.repeat(64) as BlobHash };
const path = fc
  .array(fc.constantFrom('a', '/', '%40', '@', '?', 'x'.repeat(150)), { maxLength: 5 })
  .map((parts) => `a.example/${parts.join('')}` as ResourceKey);
const key = fc.oneof(
  path,
  path.map(shadowKey),
  path.map((name) =>
    sliceKey({
      file: { key: name, size: 1 << 22, validator: '"v"', coding: 'identity', variant: '' },
      index: 1,
    }),
  ),
);
const purge = fc.record({
  scope: fc.oneof(
    fc.tuple(path, fc.nat(20)).map(([text, cut]) => prefix(text.slice(0, Math.max(0, text.length - cut)))),
    path.map(url),
  ),
  site: fc.constantFrom(SITE, OTHER_SITE),
});

it('ends the seal of a response exactly when the main thread finds it purged', () =>
  fc.assert(
    fc.property(key, fc.option(path), fc.array(purge, { maxLength: 8 }), (name, alias, drawn) => {
      const [purges, main] = [purgesOf(1), new ChangeCounters()];
      const thread = new ChangeCounters(main.memory);
      purges.onApply = (target) => main.increment(target);
      const stored = resource(name);
      const handle = {
        ...purges.handle(stored),
        ...(alias && { aliases: [purges.handle(resource(alias))] }),
      };
      for (const [at, { scope, site }] of drawn.entries()) {
        const { ordinal } = purges;
        const copy = main.snapshotOf(handle, stored.key16);
        const seal = main.sealOf(REPLICA, copy);
        purgeAt(purges, scope, { site, time: 1 + at });
        const isPurged = purges.purgedSince(ordinal, handle, true);
        expect(thread.sealOf(REPLICA, thread.snapshotOf(handle, stored.key16)) !== seal).toBe(isPurged);
        // A new length ends a copy too. The thread then reads it from disk.
        if (isPurged) expect(thread.isCurrent(copy)).toBe(false);
      }
    }),
    { numRuns: 300 },
  ));
