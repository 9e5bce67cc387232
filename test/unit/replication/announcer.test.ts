import { describe, expect, it } from 'vitest';
import type { AnnouncerMessage } from '../../../actors/forecasts/announcer.ts';
import {
  type AnnouncerDeps,
  createAnnouncer,
  type OwnAnnouncement,
} from '../../../actors/forecasts/announcer.ts';
import { ActorSystem } from '../../../actors/kernel/system.ts';
import type { Key16, PopId, RegionId } from '../../../protocol/core/ids.ts';
import type { Table } from '../../../protocol/core/ports/database.ts';
import type { Gossip } from '../../../protocol/core/ports/gossip.ts';
import { ANNOUNCEMENT_TOPIC, type Announcement } from '../../../protocol/demand/announcement.ts';
import { Names } from '../../../protocol/sites/resources.ts';
import { MAILBOX } from '../../support/mailbox.ts';
import { CountingMetrics, StepClock, settled, silentLog } from '../../support/step-clock.ts';

const MINUTE_MS = 60_000;
const key = (n: number) => n.toString(16).padStart(32, '0') as Key16;
const [SELF, FRIEND, BYZANTINE] = ['self', 'friend', 'byzantine'] as [PopId, PopId, PopId];

async function startAnnouncer() {
  const clock = new StepClock();
  const system = new ActorSystem({
    clock,
    log: silentLog,
    metrics: new CountingMetrics(),
    yieldTurn: settled,
  });
  let receive: (author: PopId, list: readonly Announcement[]) => unknown = () => undefined;
  let announced: Parameters<AnnouncerDeps['announced']>[0] = [];
  const announcer = system.run(
    system.reference<AnnouncerMessage>('announcer', MAILBOX),
    createAnnouncer({
      due: () => undefined,
      self: SELF,
      gossip: {
        publish: async () => undefined,
        subscribe: (topic: unknown, handler: typeof receive) => {
          if (topic === ANNOUNCEMENT_TOPIC) receive = handler;
        },
      } as unknown as Gossip,
      demand: { speed: 1, now: () => clock.now(), at: (ms) => ms },
      table: {
        entries: async function* () {
          // Nothing was announced here before.
        },
      } as unknown as Table<OwnAnnouncement>,
      names: new Names(),
      popsFor: (region) => (region === undefined ? 4 : region === 'eu' ? 2 : 0),
      announced: (list) => {
        announced = list;
      },
    }),
  );
  await system.start(
    system.group('root', 'one-for-one', { restarts: 0, withinMs: 1 }, [announcer]),
    (error) => {
      throw error;
    },
  );
  return {
    clock,
    receive: (author: PopId, list: readonly Announcement[]) => receive(author, list),
    announced: () => announced.map(({ key16, reporter, requests }) => ({ key16, reporter, requests })),
  };
}

describe('Announcer', () => {
  it('splits announced demand among the PoPs of its region, from ten minutes before the start', async () => {
    const { clock, receive, announced } = await startAnnouncer();
    const at = clock.now() + 15 * MINUTE_MS;
    const regions = [undefined, 'eu', 'us'] as (RegionId | undefined)[];
    receive(
      FRIEND,
      regions.map((region, n) => ({ key16: key(n), at, expect: 100, region })),
    );
    await clock.advance(4 * MINUTE_MS);
    expect(announced()).toEqual([]);
    await clock.advance(2 * MINUTE_MS);
    expect(announced()).toEqual([
      { key16: key(0), reporter: FRIEND, requests: 25 },
      { key16: key(1), reporter: FRIEND, requests: 50 },
    ]);
    await clock.advance(20 * MINUTE_MS);
    expect(announced()).toEqual([]);
  });

  it('does not let one PoP replace or evict the announcements of another', async () => {
    const { clock, receive, announced } = await startAnnouncer();
    const announce = (n: number, expected: number) => ({
      key16: key(n),
      at: clock.now(),
      expect: expected,
      region: undefined,
    });
    receive(FRIEND, [announce(1, 400)]);
    receive(
      BYZANTINE,
      Array.from({ length: 256 }, (_, n) => announce(n, 0)),
    );
    await clock.advance(MINUTE_MS);
    expect(announced()).toContainEqual({ key16: key(1), reporter: FRIEND, requests: 100 });
  });
});
