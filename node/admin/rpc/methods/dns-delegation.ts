import * as v from 'valibot';
import type { ZoneList } from '../../../dns/zones/list.ts';
import { addressRecords, type NameServer } from '../../../dns/zones/name-servers.ts';
import { printable } from '../../../platform/terminal.ts';
import { list, text } from '../results/fields.ts';
import { method } from './method.ts';

interface Needs {
  readonly routing: { nameServers(): NameServer[] };
  readonly zones: Pick<ZoneList, 'zones'>;
}

export const dnsDelegation = method({
  summary: 'Print the records that delegate your zones to the PoPs',
  rights: 'operator',
  params: v.strictObject({}),
  result: v.object({
    records: list(
      v.object({
        name: text('Domain name'),
        type: text('NS, A or AAAA'),
        value: text('Name or address of a server'),
      }),
      'Records for the parent zones. Zones with NS records in their file are left out.',
    ),
  }),
  command: { section: 'access', exit: ({ records }) => (records.length > 0 ? 0 : 1) },

  run(_params, { routing, zones }: Needs) {
    const servers = routing.nameServers().filter(({ isListed }) => isListed);
    const records = zones.zones
      .filter(
        ({ name, records: own = [] }) =>
          name !== '.' &&
          !own.some((one) => one.type === 'NS' && ['@', name].includes(one.name.toLowerCase())),
      )
      .flatMap(({ name: zone }) => [
        ...servers.map(({ name }) => ({ name: zone, type: 'NS', value: `${name}.${zone}` })),
        ...servers
          .flatMap(addressRecords)
          .map(({ name, type, value }) => ({ name: `${name}.${zone}`, type, value })),
      ]);
    return { records };
  },

  print({ records }) {
    const width = Math.max(...records.map(({ name }) => name.length));
    const lines = records.map(({ name, type, value }) =>
      printable(`${name.padEnd(width)}  ${type.padEnd(4)}  ${value}`),
    );
    return (
      lines.join('\n') ||
      'nothing to delegate: that needs a site with a `zone`, and a PoP with dns.listen on port 53'
    );
  },
});
