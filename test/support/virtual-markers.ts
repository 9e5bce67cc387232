import { systemClock } from '../../node/platform/clock.ts';
import { Markers } from '../../node/storage/markers.ts';
import { seededRandom } from '../../protocol/core/ports/random.ts';
import { VirtualDatabase } from '../sim/world/database.ts';

/** Returns markers on a simulated disk. */
export const virtualMarkers = (objects = 1_000_000, disk = new VirtualDatabase()): Markers =>
  new Markers(
    disk.open({ clock: systemClock, random: seededRandom(1), conditions: () => ({ minMs: 0, maxMs: 0 }) }),
    { objects, budget: 2 ** 40 },
  );
