import {
  createTokenExchange,
  TOKEN_CALL_MS,
  type TokenExchangeMessage,
} from '../../actors/invalidation/token-exchange.ts';
import { INTENSITY } from '../../actors/supervision/intensity.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { PurgeTokens } from '../cluster/purge-tokens.ts';
import type { OnClose, Pop } from './pop.ts';

const STOP_MS = 1_000;

export interface SharingNeeds
  extends Pick<Pop, 'actors' | 'peers' | 'streams' | 'store'>,
    Pick<World, 'log'> {
  readonly tokens: PurgeTokens;
}

/** Exchanges the purge tokens with the other PoPs. Failures of that must restart nothing else. */
export async function shareTokens(
  { actors: { system }, peers, streams, store, tokens, log }: SharingNeeds,
  onClose: OnClose,
): Promise<void> {
  const exchange = system.reference<TokenExchangeMessage>('tokens', { capacity: 1_024, overflow: 'refuse' });
  system.run(exchange, createTokenExchange({ store: tokens, peers, streams }));
  const supervisor = system.group('token exchange', 'one-for-one', INTENSITY, [exchange]);
  supervisor.onFailure = () => {
    log.error('purge tokens are no longer exchanged with other PoPs: restart this PoP');
    void supervisor.stop(STOP_MS);
  };
  tokens.cluster = {
    isCredible: (pop, at) => store.trust.wasCredible(pop, at),
    spread: (changed) =>
      exchange
        .ask<PopId[]>((reply) => ({ type: 'spread', tokens: changed, reply }), 2 * TOKEN_CALL_MS)
        .catch(() => []),
  };
  await supervisor.start();
  onClose('token exchange', () => supervisor.stop(STOP_MS));
  // An older release may have changed the tokens. A failure shows at the next change.
  tokens.reload().catch(() => undefined);
}
