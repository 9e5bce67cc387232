import * as v from 'valibot';
import type { Routing } from '../../../../actors/steering/router.ts';
import { CLUES, type Geography } from '../../../../protocol/cluster/charter/geography.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import { isAddress } from '../../../../protocol/core/networks.ts';
import { flowKey, loadOf, totalOf } from '../../../../protocol/demand/flows.ts';
import type { Sites } from '../../../../protocol/sites/sites.ts';
import { fields, percent, table as printTable } from '../../../platform/terminal.ts';
import { choice, list, nullable, number, text } from '../results/fields.ts';
import { obstacleOf } from '../results/routes.ts';
import { method } from './method.ts';

interface Needs {
  readonly geography: Geography;
  readonly routing: { readonly current: Routing };
  readonly sites: Sites;
}

const REASONS: Readonly<Record<(typeof CLUES)[number], string>> = {
  network: '`networks` of the charter lists the address',
  country: '`countries` of the charter lists its country',
  position: 'it has the nearest PoP',
  default: 'it is the default, and nothing else places the address',
};

const position = nullable(list(v.number(), 'Degrees north and east'));

const candidate = v.object({
  name: text('Name of the PoP'),
  addresses: list(v.string(), 'Its addresses that DNS may return'),
  position,
  distanceMs: nullable(number('Round trip from the region, as stated or estimated, ms')),
  load: nullable(number('Its traffic ÷ the capacity that it offers')),
  share: number('Part of the responses that name it, 0 … 1'),
  upcomingShare: number('The part for which it is warmed, before a peak, an event or a drain'),
  reason: text('Why it gets these clients, or not'),
});

export const dnsRoute = method({
  summary: 'Show to which PoP DNS sends an address, and why',
  rights: 'read',
  params: v.strictObject({
    address: text('IP address of a client, or of its resolver'),
    site: v.optional(text('Id or host name of the site; by default the first with a zone')),
  }),
  result: v.object({
    site: text('Id of the site'),
    country: nullable(text('Country of the address')),
    position,
    region: text('Region of the address'),
    by: choice(CLUES, 'What has decided the region'),
    pops: list(candidate, 'All PoPs, nearest first'),
  }),
  command: { section: 'access', usage: '<ADDRESS>', options: { site: '--site <SITE>' } },

  run({ address, site: name }, { geography, routing: { current }, sites }: Needs) {
    if (!isAddress(address)) throw new PresageError('RPC_PARAMS', `${address} is no IP address`);
    const site =
      name === undefined
        ? (sites.all.find(({ zone }) => zone) ?? sites.all[0])
        : (sites.all.find(({ id }) => id === name) ?? sites.ofHost(name));
    if (!site)
      throw new PresageError(
        'RPC_PARAMS',
        `there is no site${name ? ` ${name}` : ''}: see \`presage sites\``,
      );
    const { table, members } = current;
    const { region, by } = geography.locateText(address);
    const { country = null, position: place } = geography.describe(address);
    const flow = { site: site.id, region };
    const shares = new Map(table.sharesOf(flow));
    const upcoming = new Map(
      current.upcoming.find((one) => flowKey(one) === flowKey(flow))?.shares ?? shares,
    );
    const pops = table.pops
      .toSorted((a, b) => table.distanceMs(flow, a.id) - table.distanceMs(flow, b.id))
      .map((pop) => {
        const [share = 0, ms, load] = [
          shares.get(pop.id),
          table.distanceMs(flow, pop.id),
          members.get(pop.id)?.load,
        ];
        const asNearest =
          share < 1
            ? 'it is the nearest in service, but has no room for all'
            : 'it is the nearest in service';
        const asOther = share > 0 ? 'nearer PoPs are full' : 'it is not needed';
        return {
          name: pop.name,
          addresses: [...pop.addresses.v4, ...pop.addresses.v6],
          position: pop.position ? [...pop.position] : null,
          distanceMs: Number.isFinite(ms) ? ms : null,
          load: load && pop.reachable ? loadOf(totalOf(load.flows), load.capacity) : null,
          share,
          upcomingShare: upcoming.get(pop.id) ?? 0,
          reason:
            obstacleOf(current, flow, pop)?.[1] ?? (pop.id === table.nearest(flow) ? asNearest : asOther),
        };
      });
    return { site: site.id, country, position: place ? [...place] : null, region, by, pops };
  },

  print({ site, country, position: place, region, by, pops }) {
    const degrees = (at: readonly number[] | null) => at?.map((value) => value.toFixed(1)).join(',') ?? null;
    const head = fields([
      ['site', site],
      ['place', [country, degrees(place)].filter(Boolean).join(' ') || 'unknown'],
      ['region', `${region}, because ${REASONS[by]}`],
    ]);
    const rows = pops.map((pop) => [
      pop.name,
      degrees(pop.position),
      pop.distanceMs,
      pop.load === null ? null : percent(pop.load),
      percent(pop.share),
      percent(pop.upcomingShare),
      pop.reason,
    ]);
    return `${head}\n\n${printTable(['PoP', 'position', '>ms', '>load', '>share', '>upcoming', 'reason'], rows)}`;
  },
});
