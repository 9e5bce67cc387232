import * as v from 'valibot';
import { LETS_ENCRYPT, NAMES_MAX } from '../../protocol/cluster/charter/acme.ts';
import type { Acme } from '../../protocol/cluster/charter/charter.ts';
import { secretName } from '../../protocol/cluster/charter/origin-settings.ts';
import { listOf, textLike } from '../../protocol/cluster/charter/rule-settings.ts';

/** The table `[acme]`. */
export const acmeTable = v.pipe(
  v.strictObject({
    acceptTerms: v.literal(
      true,
      "expected true, once you have read the certificate authority's terms of service",
    ),
    directory: v.optional(
      textLike(/^https:\/\/\S{1,2000}$/, 'a URL that starts with https://'),
      LETS_ENCRYPT,
    ),
    contact: v.exactOptional(textLike(/^[^\s@:,?]{1,64}@[\w.-]{1,189}$/, 'an e-mail address')),
    externalAccount: v.exactOptional(secretName),
  }),
  v.transform(({ acceptTerms: _, ...acme }): Acme => acme),
);

/** The keys of a site that concern its certificate. */
export const certificateKeys = {
  certificate: v.exactOptional(v.literal('auto', 'expected "auto"; files belong in http.tls of each PoP')),
  certificateNames: v.exactOptional(listOf(textLike(/^\S{1,253}$/, 'a domain name'), NAMES_MAX)),
};
