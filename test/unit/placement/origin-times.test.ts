import { expect, it } from 'vitest';
import { OriginTimes, type OriginTimesDeps } from '../../../node/http/cluster/parents/origin-times.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { FetchTimes } from '../../../protocol/placement/fetch-times.ts';
import { StepClock } from '../../support/step-clock.ts';

it('ranks a PoP for a quiet site by another site of the same origin', () => {
  const times = new OriginTimes({
    streams: { handle: () => undefined },
    peers: { self: 'here', watch: () => undefined, connected: () => [] },
    sites: { ofId: (id: string) => ({ origin: id === 'shop' ? 'http://b' : 'http://a' }) },
    fetchTimes: new FetchTimes(),
    clock: new StepClock(),
  } as unknown as OriginTimesDeps);
  const all = () => ['www', 'video', 'shop'].flatMap((site) => [...times.of(site as SiteId, []).values()]);
  times.measured('www' as SiteId, 190);
  expect(all()).toEqual([190, 190, undefined]);
  times.measured('video' as SiteId, 250);
  expect(all()).toEqual([190, 250, undefined]);
});
