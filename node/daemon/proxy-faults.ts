import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import type { SiteId } from '../../protocol/core/ids.ts';
import { type Problem, problem } from '../../protocol/core/problems.ts';
import { fileRoutesOf, routesOf } from '../../protocol/sites/origins.ts';
import type { Sites } from '../../protocol/sites/sites.ts';
import type { SiteFailures } from '../admin/monitor/site-failures.ts';
import { hostOf, type OutgoingProxy, type ProxyFault, portOf } from '../platform/outgoing-proxy.ts';

const SERVERS_MAX = 4_096;
const UNREACHED = ['ORIGIN_UNREACHABLE', 'ORIGIN_TIMEOUT'];

interface Examined {
  readonly sites: Pick<Sites, 'ofId'>;
  readonly failures: Pick<SiteFailures, 'list'>;
}

/** Remembers the servers whose last tunnel has failed because of the outgoing proxy itself. */
export class ProxyFaults {
  readonly #denied = new BoundedMap<string, ProxyFault>(SERVERS_MAX);
  /** Faults that would have met any server. They end when the proxy answers for one. */
  readonly #failed = new BoundedMap<string, ProxyFault>(SERVERS_MAX);
  readonly close: () => void;

  constructor(proxy: Pick<OutgoingProxy, 'watchTunnels'> | undefined) {
    const stop = proxy?.watchTunnels(({ host, port, fault, isDenied }) => {
      const server = `${host} ${port}`;
      if (fault === undefined || isDenied) this.#failed.clear();
      if (fault === undefined) this.#denied.delete(server);
      else (isDenied ? this.#denied : this.#failed).set(server, fault);
    });
    this.close = () => stop?.();
  }

  /** Replaces the problems that blame an origin for a fault of the proxy with one for each such fault. */
  attribute(problems: readonly Problem[], { sites, failures }: Examined): Problem[] {
    if (this.#denied.size + this.#failed.size === 0) return [...problems];
    const unreached = failures
      .list()
      .flatMap(({ site, code = '' }) => (UNREACHED.includes(code) ? site : []));
    const causes = new Map<string, Problem>();
    const others = problems.flatMap((one) => {
      const fault = serversOf(one, sites, unreached)
        .flatMap((server) => URL.parse(server) ?? [])
        .map((url) => `${hostOf(url)} ${portOf(url)}`)
        .map((server) => this.#failed.get(server) ?? this.#denied.get(server))
        .find(Boolean);
      if (!fault) return one;
      const { what, remedy } = fault;
      causes.set(what, problem('PROXY_FAILING', what, remedy));
      // The site fails all the same, and `status` begins with that.
      return one.code === 'SITE_FAILING' ? { ...one, what: `${one.what}, because ${what}`, remedy } : [];
    });
    return [...causes.values(), ...others];
  }
}

/** Returns the servers that a problem blames. */
function serversOf(
  { code, subject }: Problem,
  sites: Examined['sites'],
  unreached: readonly string[],
): readonly string[] {
  if (code === 'ORIGIN_SKIPPED') return [subject];
  const isOfSite =
    code === 'ORIGIN_DOWN' ||
    code === 'ORIGIN_CUT_OFF' ||
    (code === 'SITE_FAILING' && unreached.includes(subject));
  const site = isOfSite ? sites.ofId(subject as SiteId) : undefined;
  return site ? [...routesOf(site), ...fileRoutesOf(site)].flatMap(({ origin }) => origin) : [];
}
