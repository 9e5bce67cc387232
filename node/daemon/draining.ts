import type { World } from '../../protocol/core/ports/world.ts';
import { CLIENTS_LEAVE_MS } from '../../protocol/routing/drains.ts';
import { announce, WARMING } from './own-notices.ts';
import type { OnClose, Pop } from './pop.ts';

/** Time for the rest of a shutdown and a restart, during which DNS still avoids the PoP, real ms. */
const RESTART_MS = 30_000;

type Parts = Pick<Pop, 'drains' | 'actors' | 'edge' | 'peers' | 'nameOf' | 'hold'>;

/** Applies each drain to DNS. When the TTL has passed after a drain of this PoP, asks its clients to reconnect. */
export function followDrains(pop: Parts, { clock, log, events }: World, onClose: OnClose): void {
  const { drains, actors, edge, peers } = pop;
  let cancel: (() => void) | undefined;
  drains.notices.watch(({ issuer, body: { pop: target, state, reason } }) => {
    const name = pop.nameOf(target);
    if (name === undefined) return;
    actors.router.tell({ type: 'drains' });
    events.emit('drain', { pop: target, state });
    log.info(`PoP is ${state === 'stopping' && reason === WARMING ? WARMING : state}`, {
      name,
      by: pop.nameOf(issuer),
      reason,
    });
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
export function announceService(pop: Parts, graceMs: number, world: World, onClose: OnClose): void {
  const { drains, peers, hold } = pop;
  if (drains.notices.latest(peers.self)?.body.state === 'stopping' && hold.until === undefined)
    void announce(pop, { state: 'serving' }, world);
  onClose('announcement', async () => {
    await hold.abandon();
    const until = Math.floor(world.clock.now()) + graceMs + RESTART_MS;
    if (peers.connected().length > 0 && !drains.of(peers.self))
      await announce(pop, { state: 'stopping', until }, world);
  });
}
