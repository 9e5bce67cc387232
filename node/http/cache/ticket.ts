import { type FetchTicket, FORMER_CONFIG } from '../../../protocol/core/replica.ts';
import { asksAlike } from '../../../protocol/sites/periods.ts';
import type { Resolved } from '../admission/request.ts';
import type { EdgeContext } from './context.ts';

// A purge, a write or a move of its site can overtake a request. So each request takes a *ticket* before it is sent, and its
// response keeps the ticket. `ReplicaIndex.since` returns the events that came after a ticket.
//
// Two clients read a file while it arrives, and a PUT replaces it with other bytes under the same ETag. If the origin now
// breaks off, the ticket shows the write. The ETag then no longer names the bytes so far, and no range may continue them.

type Context = { readonly deps: Pick<EdgeContext['deps'], 'index' | 'site'> };

/** Returns the ticket for a request to the origin of `resolved`. `name` is that of the response, if it has another one. */
export function ticketFor(
  context: Context,
  resolved: Resolved,
  { key, key16 }: Pick<Resolved, 'key' | 'key16'> = resolved,
): FetchTicket {
  const configHash = isBeforeMove(context, resolved) ? FORMER_CONFIG : resolved.effectiveRules.configHash;
  return context.deps.index.begin(key, key16, resolved.site.id, configHash);
}

/** Whether the site has moved since a request began. It still goes to the old origin, so its response must not be stored. */
export const isBeforeMove = ({ deps }: Context, { site, name }: Resolved): boolean =>
  !asksAlike(site, deps.site(name) ?? site);
