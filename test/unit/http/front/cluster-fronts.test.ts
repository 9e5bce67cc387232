import { describe, expect, it, vi } from 'vitest';
import { ClusterFronts, type ClusterFrontsDeps } from '../../../../node/http/front/cluster-fronts.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';

/** Waits 10 s for a peer without a front, whose first calls time out. */
function clearanceAfter(timeouts: number) {
  let calls = 0;
  const call = async () => {
    calls += 1;
    if (calls <= timeouts) throw new PresageError('PEER_TIMEOUT');
    return null;
  };
  const deps = {
    streams: { call, handle: vi.fn() },
    peers: { watch: vi.fn() },
  } as unknown as ClusterFrontsDeps;
  return new ClusterFronts(undefined, undefined, deps).clearance('peer' as PopId, 10_000);
}

describe('ClusterFronts', () => {
  it('reports no front for a slow peer that replies within the timeout of the purge', async () => {
    expect(await clearanceAfter(2)).toBeUndefined();
  });

  it('does not count a peer as cleared if it stays silent', async () => {
    expect(await clearanceAfter(4)).toMatchObject({ state: 'not-cleared' });
  });
});
