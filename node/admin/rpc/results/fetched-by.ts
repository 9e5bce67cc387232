import * as v from 'valibot';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { popId } from '../../../../protocol/core/wire/schemas.ts';
import type { Identity } from '../../../cluster/identity.ts';
import type { KnownPeers } from '../../../storage/known-peers.ts';

export interface FetchedByNeeds {
  readonly identity: Identity;
  readonly known: Pick<KnownPeers, 'named'>;
}

/** Resolves a peer id or a name, also of a revoked PoP. A name has several ids if its PoP got a new key. */
export async function popsCalled({ identity, known }: FetchedByNeeds, text: string): Promise<PopId[]> {
  const id = v.safeParse(popId, text);
  if (id.success) return [id.output];
  const pops = identity.membership ? await known.named(text, identity.membership) : [];
  if (text === identity.name) pops.push(identity.self);
  if (pops.length > 0) return pops;
  throw new PresageError(
    'RPC_PARAMS',
    `this PoP has never known a PoP called ${text}: use its peer id, which \`presage keys show\` reads from its certificate`,
  );
}
