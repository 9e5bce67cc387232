import type { World } from '../../protocol/ports/world.ts';
import type { Identity } from '../cluster/identity.ts';
import type { Config } from '../config/config.ts';
import type { Pace } from '../http/fills/fill.ts';
import { pause } from '../release/concurrency.ts';
import { Drafts } from '../release/drafts.ts';
import { Releases } from '../release/releases.ts';
import { ASK_MS } from '../rpc/methods/method.ts';
import type { OnClose, Pop } from './pop.ts';

/** Least bandwidth that is taken at once, bytes. It saves the copier a message for each packet. */
const TAKEN_MIN_BYTES = 256 * 1024;
/** Pause after the copier has not replied, real ms. */
const RETRY_MS = 1_000;

/** Opens the releases of this PoP, and lets them follow purges, charters and revocations. */
export async function openReleases(
  pop: Pop,
  config: Pick<Config, 'mirror' | 'storage' | 'http'>,
  { self, name, region }: Identity,
  world: World,
  onClose: OnClose,
): Promise<{ releases: Releases; drafts: Drafts }> {
  const { network, drains, operator, edge } = pop;
  const closed = new AbortController();
  const releases = await Releases.open({
    ...pop,
    ...world,
    self: { pop: self, name, region },
    files: edge.listedFiles,
    pace: pacing(pop, world, closed.signal),
    bytesPerSecond: config.mirror.bandwidth,
    member: (peer) => network?.certificateOf(peer),
    isAvoided: (peer) => drains.isAvoided(peer),
  });
  onClose('releases', () => {
    closed.abort();
    return releases.close();
  });
  pop.purgeListeners.add((purges) => releases.purged(purges));
  operator.charters.watch(() => releases.recheck());
  operator.revocations.watch(() => releases.recheck());
  const drafts = new Drafts({
    ...releases.parts,
    filesMax: config.storage.objects,
    // The certificates of the other PoPs do not say whether they have TLS, so this one stands for all.
    servesHttps: () =>
      config.http.trusted.length > 0 || edge.listeners.plan.listeners.some(({ secure }) => secure),
  });
  return { releases, drafts };
}

/** Takes the bandwidth for releases from that of the copier, in the order of the calls. */
function pacing({ actors }: Pick<Pop, 'actors'>, { clock }: World, closed: AbortSignal): Pace {
  let credit = 0;
  let last = Promise.resolve();
  const spend = async (needed: number) => {
    while (credit < needed && !closed.aborted) {
      const bytes = Math.max(TAKEN_MIN_BYTES, needed - credit);
      const waitMs = await actors.copier
        .ask<number>((reply) => ({ type: 'take', bytes, reply }), ASK_MS)
        .catch(() => RETRY_MS);
      if (waitMs === 0) credit += bytes;
      else await pause(clock, waitMs);
    }
    credit -= needed;
  };
  return (bytes) => {
    last = last.then(() => spend(bytes));
    return last;
  };
}
