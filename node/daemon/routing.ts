import { isIPv4 } from 'node:net';
import ipaddr from 'ipaddr.js';
import { addressesOf, type PopAddresses } from '../../actors/routing/members.ts';
import type { Probes } from '../../actors/routing/prober.ts';
import { noRouting, type Routing, type RoutingPort } from '../../actors/routing/router.ts';
import type { Charter } from '../../protocol/cluster/charter/charter.ts';
import type { Geography } from '../../protocol/cluster/charter/geography.ts';
import { kilometers, roundTripsFrom } from '../../protocol/cluster/charter/positions.ts';
import type { Clock } from '../../protocol/core/ports/clock.ts';
import { type Problem, problem } from '../../protocol/core/problems.ts';
import { LoadMeter, type MachineUse } from '../../protocol/routing/load-meter.ts';
import type { Config } from '../config/config.ts';
import { parseListener } from '../config/listeners.ts';

const DNS_PORT = 53;
/** Distance between two PoPs of one region from which its clients notice which of them they get, km. */
const APART_KM = 2_500;

export interface RoutingMachine {
  /** If absent, nothing is probed. */
  readonly probes?: Probes;
  /** See `linkUse`. If absent, the bytes of responses count. */
  linkUse?(addresses: readonly string[]): () => MachineUse['link'];
}

interface OwnRoutingDeps {
  readonly self: PopAddresses;
  readonly geography: Geography;
  readonly machine: RoutingMachine;
  readonly clock: Clock;
  /** Mean share of busy time since the previous call. */
  takeBusy(): number;
}

const rangeOf = (address: string) => ipaddr.parse(address).range();

/** Connects the router to this machine, and keeps what it has found. */
export class OwnRouting {
  current: Routing = noRouting();
  /** The bound addresses, as in the ready line. */
  listening: { readonly http?: string | undefined } = {};
  readonly meter: LoadMeter;
  readonly port: RoutingPort;
  readonly #deps: OwnRoutingDeps;

  constructor({ capacity, dns, geo }: Pick<Config, 'capacity' | 'dns' | 'geo'>, deps: OwnRoutingDeps) {
    const { self, geography, machine, clock, takeBusy } = deps;
    this.#deps = deps;
    this.meter = new LoadMeter({ requests: capacity.requests, bytes: capacity.bandwidth }, clock.monotonic());
    const link = machine.linkUse?.(addressesOf(self));
    const locate = (addresses: readonly string[]) =>
      addresses.map((one) => geography.describe(one).position).find(Boolean);
    this.port = {
      check: dns.check,
      probes: machine.probes,
      locate,
      measure: () => this.meter.measure({ busy: takeBusy(), link: link?.() }, clock.monotonic()),
      describe: () => ({
        position: geo.position ?? locate(addressesOf(self)),
        listeners: this.#listeners(),
        nameServers: dns.listen.flatMap(({ host, port }) =>
          port === DNS_PORT ? this.#addressesAt(host) : [],
        ),
      }),
      publish: (routing) => {
        this.current = routing;
        geography.place(routing.table.pops);
      },
    };
  }

  /** Yields why DNS sends this PoP no clients, or the wrong ones. */
  *problems(charter: Charter): Iterable<Problem> {
    const { self } = this.#deps;
    const { addresses = [], sites = [] } = this.current.verdicts.get(self.pop) ?? {};
    for (const address of addresses)
      yield problem(
        'ADDRESS_CLOSED',
        `other PoPs cannot connect to ${address}`,
        'check the firewall and http.listen',
        address,
      );
    for (const site of sites)
      yield problem(
        'ORIGIN_CUT_OFF',
        `the origin of ${site} accepts other PoPs, but not this one`,
        'check the way to it with `presage doctor`',
        site,
      );
    const isPublic = addressesOf(self).some((address) => rangeOf(address) === 'unicast');
    if (isPublic && charter.sites.some(({ zone }) => zone)) yield* this.#mapProblems(charter);
  }

  *#mapProblems(charter: Charter): Iterable<Problem> {
    const { self, geography } = this.#deps;
    const { pops } = this.current.table;
    const own = pops.findIndex(({ id }) => id === self.pop);
    const hasClients = [...geography.inhabited()].some((region) => {
      const roundTrips = region ? roundTripsFrom(charter, region, pops) : [];
      return region === self.region || roundTrips[own] === Math.min(...roundTrips);
    });
    if (!hasClients) {
      const remedy = charter.nearest
        ? 'set geo.position, and for several regions in one country a geo.database of cities'
        : 'set `nearest = true` in the charter';
      yield problem('POP_UNROUTED', `no client belongs to the region ${self.region}`, remedy);
    }
    const here = charter.nearest && pops[own]?.position;
    if (
      here &&
      pops.some(
        ({ region, position }) => region === self.region && position && kilometers(here, position) > APART_KM,
      )
    )
      yield problem(
        'REGION_TOO_WIDE',
        `PoPs of the region ${self.region} are more than ${APART_KM} km apart`,
        'give them regions of their own, or correct geo.position',
      );
  }

  #listeners() {
    return (this.listening.http?.split(',') ?? []).flatMap((url) => {
      const entry = /^https?:\/\//.test(url) ? parseListener(url, '/') : undefined;
      if (!entry || !('port' in entry)) return [];
      return this.#addressesAt(entry.host).map(
        (address) => [address, entry.port, entry.secure === true] as const,
      );
    });
  }

  /** Returns the addresses of this PoP that may lead to a socket on `host`. Those of examples lead nowhere. */
  #addressesAt(host: string): string[] {
    const own = addressesOf(this.#deps.self);
    if (own.includes(host)) return [host];
    const real = own.filter((address) => rangeOf(address) !== 'reserved');
    if (host === '::') return real;
    const isBehindNat = isIPv4(host) && rangeOf(host) === 'private';
    return real.filter(
      (address) => isIPv4(address) && (host === '0.0.0.0' || (isBehindNat && rangeOf(address) === 'unicast')),
    );
  }
}
