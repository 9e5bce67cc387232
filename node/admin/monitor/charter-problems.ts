import type { PopId } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import { type Problem, problem } from '../../../protocol/core/problems.ts';
import type { ClusterDocuments } from '../../cluster/documents.ts';
import type { SiteFailures } from './site-failures.ts';

/** Time in which a new charter should have reached all connected PoPs, real ms. */
const SPREAD_MS = 15_000;

interface Parts {
  readonly clock: Clock;
  readonly failures: Pick<SiteFailures, 'changes'>;
  readonly operator: Pick<ClusterDocuments, 'standing' | 'standingOf'>;
  readonly peers: Pick<Peers, 'connected'>;
  nameOf(pop: PopId): string | undefined;
}

/** Yields the connected PoPs that serve with an older charter than this one, or with another of the same version. */
export function* charterProblems({ clock, failures, operator, peers, nameOf }: Parts): Iterable<Problem> {
  if (clock.monotonic() - failures.changes.lastAt < SPREAD_MS) return;
  const own = operator.standing().charter;
  for (const peer of peers.connected()) {
    const theirs = operator.standingOf(peer)?.charter;
    if (!theirs || theirs.hash === own.hash || theirs.version > own.version) continue;
    const name = nameOf(peer) ?? peer;
    yield theirs.version < own.version
      ? problem(
          'PEER_CHARTER_DIFFERS',
          `${name} still serves with charter ${theirs.version} instead of ${own.version}`,
          'run `presage status` there',
          name,
        )
      : problem(
          'PEER_CHARTER_DIFFERS',
          `${name} serves with another charter of version ${own.version}`,
          'sign the right one with a higher version',
          name,
        );
  }
}
