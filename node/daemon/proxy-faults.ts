import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import type { SiteId } from '../../protocol/core/ids.ts';
import { type Problem, problem } from '../../protocol/core/problems.ts';
import { fileRoutesOf, mainOriginsOf, routesOf } from '../../protocol/sites/origins.ts';
import type { Sites } from '../../protocol/sites/sites.ts';
import type { SiteFailures } from '../admin/monitor/site-failures.ts';
import { hostOf, type OutgoingProxy, type ProxyFault, portOf } from '../platform/outgoing-proxy.ts';

const SERVERS_MAX = 4_096;
const UNREACHED = ['ORIGIN_UNREACHABLE', 'ORIGIN_TIMEOUT'];

/** A problem, and the servers that it blames, unless its code and subject tell them. */
export type Blame = Problem & { readonly servers?: readonly string[] };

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
  attribute(problems: readonly Blame[], { sites, failures }: Examined): Problem[] {
    const unreached = failures
      .list()
      .flatMap(({ site, code = '' }) => (UNREACHED.includes(code) ? site : []));
    const causes = new Map<string, Problem>();
    const others = problems.flatMap(({ servers, ...one }) => {
      const faults = (servers ?? serversOf(one, sites, unreached))
        .flatMap((server) => URL.parse(server) ?? [])
        .map((url) => `${hostOf(url)} ${portOf(url)}`)
        .map((server) => this.#failed.get(server) ?? this.#denied.get(server));
      const fault = faults.find(Boolean);
      if (!fault) return one;
      const { what, remedy } = fault;
      causes.set(what, problem('PROXY_FAILING', what, remedy));
      // The site fails all the same, and `status` begins with that.
      if (one.code === 'SITE_FAILING') return { ...one, what: `${one.what}, because ${what}`, remedy };
      // Another of its servers may be down by itself.
      return faults.every(Boolean) ? [] : one;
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
  const site = sites.ofId(subject as SiteId);
  if (site && (code === 'ORIGIN_DOWN' || code === 'ORIGIN_CUT_OFF')) return mainOriginsOf(site);
  const isUnreached = site && code === 'SITE_FAILING' && unreached.includes(subject);
  return isUnreached ? [...routesOf(site), ...fileRoutesOf(site)].flatMap(({ origin }) => origin) : [];
}
