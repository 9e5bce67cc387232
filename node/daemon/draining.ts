import type { PopId } from '../../protocol/ids.ts';
import type { Acknowledged } from '../../protocol/notices/acknowledgments.ts';
import type { World } from '../../protocol/ports/world.ts';
import { CLIENTS_LEAVE_MS, type Drain } from '../../protocol/routing/drains.ts';
import type { OnClose, Pop } from './pop.ts';

/** Longest wait until a notice is on disk, real ms. */
const WRITE_MS = 4_000;
/** Time for the rest of a shutdown and a restart, during which DNS still avoids the PoP, real ms. */
const RESTART_MS = 30_000;

type Parts = Pick<Pop, 'drains' | 'actors' | 'edge' | 'peers' | 'nameOf'>;

/** Applies each drain to DNS. When the TTL has passed after a drain of this PoP, asks its clients to reconnect. */
export function followDrains(pop: Parts, { clock, log, events }: World, onClose: OnClose): void {
  const { drains, actors, edge, peers } = pop;
  let cancel: (() => void) | undefined;
  drains.notices.watch(({ issuer, body: { pop: target, state, reason } }) => {
    const name = pop.nameOf(target);
    if (name === undefined) return;
    actors.router.tell({ type: 'drains' });
    events.emit('drain', { pop: target, state });
    log.info(`PoP is ${state}`, { name, by: pop.nameOf(issuer), reason });
    if (target !== peers.self) return;
    cancel?.();
    cancel = clock.after(CLIENTS_LEAVE_MS, () => {
      if (drains.of(target)) edge.retireConnections();
    });
  });
  onClose('drains', () => cancel?.());
}

/**
 * Tells the other PoPs that this one serves clients again, and at shutdown that it stops. It stays connected to them
 * while its responses finish, so their DNS would otherwise send clients to a closed port.
 */
export function announceService(pop: Parts, graceMs: number, { clock, log }: World, onClose: OnClose): void {
  const { drains, actors, peers } = pop;
  const announce = async (state: Drain['state'], until: number | null) => {
    const body = {
      ...drains.notices.next(peers.self, state, clock.now()),
      version: lowestVersion(pop, peers.self),
      until,
    };
    const request = { kind: drains.notices.name, bodies: [body], wait: false };
    await actors.notices
      .ask<Acknowledged>((reply) => ({ type: 'issue', request, reply }), WRITE_MS)
      .catch((error: unknown) => log.warn('the state of this PoP could not be announced', { state, error }));
  };
  if (drains.notices.latest(peers.self)?.body.state === 'stopping') void announce('serving', null);
  onClose('announcement', async () => {
    if (peers.connected().length > 0 && !drains.of(peers.self))
      await announce('stopping', Math.floor(clock.now()) + graceMs + RESTART_MS);
  });
}

/** Returns a version that replaces the known notices, but not a drain that this PoP has not received yet. */
const lowestVersion = ({ drains }: Parts, pop: PopId): number =>
  (drains.notices.latest(pop)?.body.version ?? 0) + 1;
