import { httpChallengeName } from '../../../protocol/certificates/challenges.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { TextRecords } from '../../../protocol/routing/text-record.ts';
import type { Audience } from '../../../protocol/sites/audience.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';

interface Deps {
  readonly texts: Pick<TextRecords, 'named'>;
  readonly sites: Pick<Sites, 'ofHost'>;
  readonly clock: Clock;
  readonly audience: Audience;
}

/** Returns a function that finds the response to an HTTP-01 challenge which any PoP has published. */
export function httpChallenges({ texts, sites, clock, audience }: Deps) {
  return (hostName: string, token: string): string | undefined =>
    texts.named(httpChallengeName(hostName, token)).find(({ issuer, body }) => {
      const site = sites.ofHost(hostName);
      // Require an issuer in `allow`, or any PoP could get a certificate for the site. A new site may be unknown here.
      return body.expiresAt > clock.now() && (!site || audience.allows(site, issuer));
    })?.body.value;
}
