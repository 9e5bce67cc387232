import { hash } from 'node:crypto';
import { isInZone } from '../routing/text-record.ts';

/**
 * The values of both kinds of challenge reach all PoPs as TXT records (`TextRecords`). Those of HTTP-01 have a name
 * below this domain, which DNS does not serve.
 */
const HTTP_DOMAIN = 'http-01.invalid';
const DNS_LABEL = '_acme-challenge';

/** Returns the name of the record whose value is the response to an HTTP-01 challenge (RFC 8555 §8.3). */
export const httpChallengeName = (host: string, token: string): string =>
  `${hash('sha256', `${host} ${token}`).slice(0, 32)}.${HTTP_DOMAIN}`;

export const isHttpChallengeName = (name: string): boolean => isInZone(name, HTTP_DOMAIN);

/** Returns the name at which the certificate authority looks for a DNS-01 challenge (RFC 8555 §8.4). */
export const dnsChallengeName = (name: string): string => `${DNS_LABEL}.${name.replace(/^\*\./, '')}`;

export const isDnsChallengeName = (name: string): boolean => name.startsWith(`${DNS_LABEL}.`);

/** Returns the record that moves a challenge into `zone`. Each name gets its own target, which holds only 16 values. */
export const challengeAlias = (challengeName: string, zone: string): string =>
  `${challengeName}. CNAME ${challengeName}.${zone.replace(/\.$/, '')}.`;
