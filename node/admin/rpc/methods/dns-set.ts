import * as v from 'valibot';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { Config } from '../../../config/config.ts';
import type { ZoneList } from '../../../dns/zones/list.ts';
import { instant as formatInstant, printable } from '../../../platform/terminal.ts';
import type { Store } from '../../../storage/storage.ts';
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
  readonly config: Pick<Config, 'dns'>;
  readonly store: Pick<Store, 'texts'>;
  readonly zones: Pick<ZoneList, 'apexes'>;
}

/** Certificate authorities read such records to verify a domain (RFC 8555, DNS-01). */
export const dnsSet = method({
  summary: 'Publish a TXT record on all PoPs, such as for DNS-01',
  rights: 'operator',
  params: v.strictObject({
    name: text('Domain name in a DNS zone of this PoP, or an ACME challenge with a CNAME record into one'),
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
    section: 'access',
    usage: '<NAME> <TYPE> <VALUE>',
    options: { ttlSeconds: '--ttl <SECONDS>', ...WAITING_OPTIONS },
    exit: exitCode,
  },

  async run(params, daemon: Needs) {
    // Not above, because the command line reads this file and does not need that module.
    const { isInZone, textRecord } = await import('../../../../protocol/routing/text-record.ts');
    const { clock, store, zones } = daemon;
    const expiresAt = Math.floor(clock.now()) + params.ttlSeconds * 1_000;
    const given = textRecord({ name: params.name, value: params.value, expiresAt });
    const isOwn = zones.apexes.some((zone) => isInZone(given.name, zone));
    const record = isOwn ? given : textRecord({ ...given, name: await aliasOf(given.name, daemon) });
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

/** Returns the name in a zone to which the CNAME record of an ACME challenge points. Throws `RPC_PARAMS`. */
async function aliasOf(name: string, { zones, config }: Needs): Promise<string> {
  const { challengeAlias, isDnsChallengeName } = await import(
    '../../../../protocol/certificates/challenges.ts'
  );
  const { challengeZones, nameInZones } = await import('../../../http/tls/challenge-zones.ts');
  const outside = `${name}: not in a DNS zone of this PoP`;
  const own = challengeZones(zones.apexes, { sites: [] });
  if (!isDnsChallengeName(name) || own[0] === undefined) throw new PresageError('RPC_PARAMS', outside);
  const target = await nameInZones(name, own, config.dns.resolver);
  if (target !== undefined) return target;
  const record = challengeAlias(name, own[0]);
  throw new PresageError('RPC_PARAMS', `${outside}; add this record at your DNS provider: ${record}`);
}
