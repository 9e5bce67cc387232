import type { PopId } from '../../protocol/core/ids.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { IsAllowed } from '../../protocol/replication/catalogue/exchange.ts';
import { createNotices } from '../invalidation/notices.ts';
import type { Supervisor } from '../kernel/supervisor.ts';
import type { ActorSystem } from '../kernel/system.ts';
import { createCatalogue } from '../replication/catalogue.ts';
import { INTENSITY } from './intensity.ts';
import type { PopParts } from './parts.ts';
import type { ActorReferences } from './references.ts';

/** Supervises the actors that change the store. The catalogue starts first, because purges are sent to it. */
export function superviseStorage(
  system: ActorSystem,
  { catalogue, notices, releases, warmer, watcher }: ActorReferences,
  { self, network, storage, resources, purged }: PopParts,
  { demand, events }: World,
): Supervisor {
  const { gossip, streams, peers, verify, alone } = network;
  const { replicas: index, notices: store, purges, archive, texts } = storage;
  const isAllowed: IsAllowed = (pop, site) => network.audience.allows(site, pop);
  const isAllowedAll = (pop: PopId) =>
    resources.sites.all.every((site) => !network.audience.allowsSelf(site) || isAllowed(pop, site.id));
  system.run(catalogue, createCatalogue({ index, gossip, streams, peers, demand, isAllowed, isAllowedAll }));
  system.run(
    notices,
    createNotices({
      store,
      purges,
      archive,
      index,
      members: () => network.serving(),
      texts,
      gossip,
      streams,
      peers,
      verify,
      alone,
      certified: (pop) => pop === self.pop || network.certificateOf(pop) !== undefined,
      sites: () => resources.sites.all.map(({ id }) => id),
      roster: () => network.known(),
      purged: (applied) => {
        purged(applied);
        void resources.archive.purged(applied);
        catalogue.notify({ type: 'purged', purges: applied });
        releases.notify({ type: 'purged', purges: applied });
        warmer.notify({ type: 'purged', purges: applied });
        watcher.notify({ type: 'purged', purges: applied });
        for (const { issuer, seq, body } of applied)
          events.emit('purge', { issuer, seq, kind: body.target.kind, soft: body.soft });
      },
    }),
  );
  return system.group('store', 'rest-for-one', INTENSITY, [catalogue, notices]);
}
