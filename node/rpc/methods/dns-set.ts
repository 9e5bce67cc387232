import * as v from 'valibot';
import { PresageError } from '../../../protocol/errors.ts';
import type { ZoneList } from '../../dns/zones/list.ts';
import { instant as formatInstant, printable } from '../../platform/terminal.ts';
import type { Store } from '../../storage/storage.ts';
import {
  type DeliveryNeeds,
  deliver,
  delivery,
  deliveryTable,
  exitCode,
  WAITING_OPTIONS,
  waiting,
} from '../results/delivery.ts';
import { choice, instant, integer, text } from '../results/fields.ts';
import { method } from './method.ts';

interface Needs extends DeliveryNeeds {
  readonly store: Pick<Store, 'texts'>;
  readonly zones: Pick<ZoneList, 'apexes'>;
}

/** Certificate authorities read such records to verify a domain (RFC 8555, DNS-01). */
export const dnsSet = method({
  summary: 'Publish a TXT record on all PoPs, such as for DNS-01',
  params: v.strictObject({
    name: text('Domain name in a DNS zone of this PoP'),
    type: v.optional(choice(['TXT'], 'Type of the record'), 'TXT'),
    value: v.pipe(v.string(), v.maxLength(512), v.description('Text of the record')),
    ttlSeconds: v.optional(integer(1, 86_400, 'Time until the record is deleted, seconds'), 300),
    ...waiting,
  }),
  result: v.object({
    name: text('Domain name'),
    expiresAt: instant('When the record is deleted'),
    ...delivery,
  }),
  command: {
    usage: '<NAME> <TYPE> <VALUE>',
    options: { ttlSeconds: '--ttl <SECONDS>', ...WAITING_OPTIONS },
    exit: exitCode,
  },

  async run(params, daemon: Needs) {
    // Not above, because the command line reads this file and does not need that module.
    const { isInZone, textRecord } = await import('../../../protocol/routing/text-record.ts');
    const { clock, store, zones } = daemon;
    const expiresAt = Math.floor(clock.now()) + params.ttlSeconds * 1_000;
    const record = textRecord({ name: params.name, value: params.value, expiresAt });
    if (!zones.apexes.some((zone) => isInZone(record.name, zone)))
      throw new PresageError('RPC_PARAMS', `${params.name}: not in a DNS zone of this PoP`);
    const { delivery: delivered } = await deliver(
      daemon,
      [{ kind: store.texts.name, bodies: [record] }],
      params,
    );
    return { name: record.name, expiresAt, ...delivered };
  },

  print: (result) =>
    `${printable(result.name)} TXT until ${formatInstant(result.expiresAt)}\n${deliveryTable(result)}`,
});
