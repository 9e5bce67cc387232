import { NO_TRACER, type Tracer } from '../../../protocol/core/ports/tracer.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { disregardsCloudflare, isCloudflareCookie } from '../../../protocol/sites/cloudflare-cookies.ts';
import { type Io, systemIo } from '../../platform/io.ts';
import { during } from '../messages/stopwatch.ts';
import { type Routed, routed, type Send } from './attempt.ts';
import { ServerConnections } from './connections.ts';
import { withCredentials } from './credentials.ts';
import { Failover } from './failover.ts';
import { withFileHosts } from './file-hosts.ts';
import { OriginHealth } from './health.ts';
import { withHub } from './hub.ts';
import { withClientLocations } from './locations.ts';
import { ORIGIN_DEFAULTS, type OriginOptions } from './options.ts';
import type { OriginClient } from './origin.ts';
import { openProxy } from './proxy-login.ts';
import { Redirects } from './redirects.ts';
import { resuming } from './resuming.ts';
import { Secrets } from './secrets.ts';
import { withoutRefusedPurpose } from './speculation.ts';
import { traced } from './traced.ts';

export interface OriginDeps extends Pick<World, 'clock' | 'log' | 'metrics'> {
  readonly health?: OriginHealth;
  readonly secrets?: Secrets;
  readonly tracer?: Tracer;
  readonly io?: Io;
}

/** Builds the way to the origins. A request passes through its steps from the last to the first. */
export function createOrigin(given: Partial<OriginOptions>, deps: OriginDeps): OriginClient {
  const options = { ...ORIGIN_DEFAULTS, ...given };
  const {
    clock,
    health = new OriginHealth(deps),
    secrets = new Secrets(undefined),
    tracer = NO_TRACER,
    io = systemIo,
  } = deps;
  const connections = new ServerConnections(options, deps, io, openProxy(options.proxy, deps.secrets));
  const signed = withCredentials(secrets, clock, traced(tracer, connections.fetch));
  const followed = withClientLocations(
    withHub(new Redirects(clock, withoutRefusedPurpose(clock, signed)).fetch),
  );
  const resumed = resuming(
    clock,
    options.responseTimeoutMs,
    new Failover(health, deps, followed, options.responseTimeoutMs).fetch,
  );
  const fetch = withoutCloudflareCookies(withFileHosts(resumed));
  return {
    fetch: async (request) => during(request.stopwatch, 'origin', fetch(routed(request))),
    conditionOf: (origins) => health.conditionOf(origins),
    canDial: (origin) => connections.canDial(origin),
    share(counts) {
      connections.share(counts);
      return tracer === NO_TRACER ? options : undefined;
    },
    close: () => connections.close(),
  };
}

const withoutCloudflareCookies =
  (send: Send<Routed>): Send<Routed> =>
  (request) =>
    disregardsCloudflare(request.site, request.settings)
      ? send(request).then((response) => ({
          ...response,
          headers: response.headers.filter(
            ([name, value]) => name !== 'set-cookie' || !isCloudflareCookie(value),
          ),
        }))
      : send(request);
