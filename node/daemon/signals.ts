import type { DemandSignal } from '../../forecasting/signals/signals.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { Config } from '../config/config.ts';
import { SignalRelay } from '../ingest/signals/relay.ts';
import { SignalSources } from '../ingest/signals/sources.ts';
import type { OutgoingProxy } from '../platform/outgoing-proxy.ts';
import type { Pop } from './pop.ts';

/** Opens the sources of signals. The planner receives their signals, and so do the other PoPs. */
export function openSignals(
  config: Config,
  parts: Pick<Pop, 'actors' | 'names' | 'sites' | 'operator' | 'gossip' | 'nameOf'>,
  world: World,
  proxy?: OutgoingProxy,
): Promise<SignalSources> {
  const { actors, names, sites, operator, gossip, nameOf } = parts;
  const terms = {
    regions: () => operator.charters.current().regions,
    horizonMs: () => operator.charters.current().horizonMs,
  };
  const deliver = (list: readonly DemandSignal[]) =>
    actors.forecaster.notify({ type: 'signals', signals: list });
  const relay = new SignalRelay({
    ...world,
    ...terms,
    gossip,
    deliver,
    nameOf: (pop) => nameOf(pop) ?? pop,
    shareable: (key16) => {
      const site = names.get(key16)?.site;
      return site !== undefined && sites.ofId(site)?.private === false;
    },
  });
  return SignalSources.open(config.signals, {
    ...world,
    ...terms,
    proxy,
    sites,
    names,
    deliver: (list) => {
      deliver(list);
      void relay.tell(list);
    },
  });
}
