import type { Site } from '../../protocol/cluster/charter/charter.ts';
import type { Tracer } from '../../protocol/core/ports/tracer.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { type Problem, problem } from '../../protocol/core/problems.ts';
import { OwnAudience } from '../../protocol/sites/audience.ts';
import { routesOf } from '../../protocol/sites/origins.ts';
import type { Config } from '../config/config.ts';
import { createOrigin } from '../http/origins/client.ts';
import { OriginHealth } from '../http/origins/health.ts';
import type { OriginOptions } from '../http/origins/options.ts';
import type { OriginClient } from '../http/origins/origin.ts';
import { openProxy, proxyOptionsOf } from '../http/origins/proxy-login.ts';
import { Secrets, secretsDirectory } from '../http/origins/secrets.ts';
import type { Io } from '../platform/io.ts';
import type { OutgoingProxy } from '../platform/outgoing-proxy.ts';
import { folderOutages } from './outages.ts';
import { type Blame, ProxyFaults } from './proxy-faults.ts';

/** How long a skipped origin stays a problem without a further failure, real ms. A spare one gets no requests. */
const REPORTED_MS = 5 * 60_000;

const ignore = (): void => undefined;
/** A mistake in a draft must raise no alarm. */
const UNRECORDED: Pick<World, 'log' | 'metrics'> = {
  log: { debug: ignore, info: ignore, warn: ignore, error: ignore, child: () => UNRECORDED.log },
  metrics: { count: ignore, gauge: ignore, observe: ignore },
};

/** The way to the origins, and what this PoP knows about them. */
export interface Origins {
  readonly client: OriginClient;
  readonly health: OriginHealth;
  readonly secrets: Secrets;
  readonly proxy: OutgoingProxy | undefined;
  readonly proxyFaults: ProxyFaults;
  /** See `RehearsalDeps.openOrigin`. */
  openApart(): OriginClient;
  /** Returns the problems of the PoP with this name. */
  problems(sites: readonly Site[], name: string): Blame[];
}

/** Returns the limits that follow `http.originConnections`. Its default leaves half of the open files to clients and the store. */
export function connectionLimits(
  { originConnections, setsOriginConnections }: Config['http'],
  openFiles = Number.POSITIVE_INFINITY,
): Partial<OriginOptions> {
  if (setsOriginConnections)
    return { connections: originConnections, boundConnections: Math.ceil(originConnections / 2) };
  return {
    connections: Math.min(originConnections, Math.ceil(openFiles / 4)),
    files: Math.ceil(openFiles / 2),
  };
}

/** Converts the configuration to options for `createOrigin`. */
export function originOptions(config: Config, openFiles?: number): Partial<OriginOptions> {
  const { http } = config;
  return {
    responseTimeoutMs: http.originTimeout,
    passTimeoutMs: http.passTimeout,
    connectTimeoutMs: http.originConnectTimeout,
    bodyTimeoutMs: http.idleTimeout,
    keepAliveMs: http.originKeepAlive,
    maxAgeMs: http.originMaxAge,
    ...connectionLimits(http, openFiles),
    passConnections: http.passConnections,
    proxy: proxyOptionsOf(config),
  };
}

/** Opens the way to the origins. `openFiles` is the limit of the process, if it has one. */
export function openOrigins(
  config: Config,
  world: World,
  tracer: Tracer,
  io: Io,
  openFiles: number | undefined,
): Origins {
  const health = new OriginHealth(world);
  const secrets = new Secrets(secretsDirectory(config));
  const options = originOptions(config, openFiles);
  const proxy = openProxy(options.proxy, secrets);
  const skipped = (origin: string): Problem[] => {
    const { isSkipped, failure } = health.of(origin);
    return isSkipped && failure && Math.abs(world.clock.now() - failure.at) < REPORTED_MS
      ? [
          problem(
            'ORIGIN_SKIPPED',
            `origin ${origin} is skipped (${failure.reason})`,
            'check it with `presage doctor`',
            origin,
          ),
        ]
      : [];
  };
  return {
    client: createOrigin(options, { ...world, health, secrets, tracer, io }),
    health,
    secrets,
    proxy,
    proxyFaults: new ProxyFaults(proxy),
    openApart: () =>
      createOrigin(options, {
        clock: world.clock,
        io,
        ...UNRECORDED,
        secrets: new Secrets(secretsDirectory(config)),
      }),
    problems(sites, name) {
      const audience = new OwnAudience(name);
      const own = sites.filter((site) => audience.allowsSelf(site));
      const routes = own.flatMap(routesOf);
      const lists = routes.flatMap(({ origin, nextAfter404 }) =>
        origin.length > 1 ? origin.slice(Number(nextAfter404 === true)) : [],
      );
      return [
        ...secrets.problemsOf(routes, config.proxy.secret),
        ...[...new Set(lists)].flatMap(skipped),
        ...folderOutages(own, health, world.clock.now()),
      ];
    },
  };
}
