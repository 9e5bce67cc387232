import { expect, it } from 'vitest';
import { RoundTrips } from '../../../../node/p2p/network/round-trips.ts';

it('a distant peer stays so while stalls scatter all pings, until one shows that it is near', () => {
  const trips = new RoundTrips();
  for (const ms of [66, 65, 67, 65]) trips.add(ms);
  for (let ping = 0; ping < 30; ping++) trips.add(70 + 40 * ping);
  expect(trips.withoutStallsMs).toBe(310);
  trips.add(2);
  expect(trips.withoutStallsMs).toBe(2);
});
