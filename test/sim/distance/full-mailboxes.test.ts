import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { Cell } from '../../../actors/kernel/cell.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR } from './world.ts';

const FILES = ['/a/1~100000', '/a/2~100000'];
/** A harmless message for each actor that is flooded. */
const FILLERS: Readonly<Record<string, object>> = {
  catalogue: { type: 'purged', purges: [] },
  warmer: { type: 'purged', purges: [] },
  replicator: { type: 'parts', parts: [] },
};
/** More than any of their mailboxes holds. */
const FLOOD = 4_200;

let cluster: DistantCluster;
const storedAt = (pop: number) => cluster.running(pop).store.replicas.usage().replicas;

// Floods a mailbox before and after each message that is sent only once, whichever way it is sent.
beforeEach(() => {
  const { tell } = Cell.prototype;
  for (const way of ['tell', 'notify'] as const) {
    const send: (message: object) => unknown = Cell.prototype[way];
    const flooding = function (this: Cell<object>, message: { type: string }) {
      const filler = ['purged', 'joined', 'warm'].includes(message.type) && FILLERS[this.name];
      const flood = () => {
        for (let sent = 0; filler && sent < FLOOD; sent += 1) tell.call(this, filler);
      };
      flood();
      const result = send.call(this, message);
      flood();
      return result !== false;
    };
    vi.spyOn(Cell.prototype, way).mockImplementation(flooding);
  }
});

afterEach(() => {
  cluster.stop();
  vi.restoreAllMocks();
});

describe('Although its mailboxes are full, a PoP', () => {
  it('fetches again what a purge has taken', async () => {
    cluster = await DistantCluster.start({}, 'on', { running: 2 });
    for (const path of FILES) await cluster.get(path, NEAR, FAR);
    await cluster.purge(20_000);
    expect(cluster.origin.requests).toBe(FILES.length);
    for (const { store, sites } of [NEAR, FAR].map((pop) => cluster.running(pop))) {
      const { copies, warming } = store.replicas.catalogue.utility;
      expect(copies).toContainEqual(expect.objectContaining({ kind: 'purge', copies: FILES.length }));
      // Only the warmer records a purge of a whole site. At the time 0, that record is still recent.
      expect(sites.all.some(({ id }) => warming.isJustPurged(id, 0))).toBe(true);
    }
  });

  it('is filled from its peers when it is new', async () => {
    cluster = await DistantCluster.start({}, 'on', { running: 2 });
    for (const path of FILES) await cluster.get(path, NEAR, FAR);
    await cluster.add(NEIGHBOR, 10_000);
    expect(storedAt(NEIGHBOR)).toBe(FILES.length);
    expect(cluster.running(NEIGHBOR).store.replicas.catalogue.utility.copies).toContainEqual(
      expect.objectContaining({ kind: 'join', copies: FILES.length }),
    );
  });
});
