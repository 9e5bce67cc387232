import { httpChallengeName } from '../../protocol/certificates/challenges.ts';
import { siteAllows } from '../../protocol/charter/charter.ts';
import type { PopId } from '../../protocol/ids.ts';
import type { Clock } from '../../protocol/ports/clock.ts';
import type { TextRecords } from '../../protocol/routing/text-record.ts';
import type { Sites } from '../../protocol/sites/sites.ts';

interface Deps {
  readonly texts: Pick<TextRecords, 'named'>;
  readonly sites: Pick<Sites, 'ofHost'>;
  readonly clock: Clock;
  nameOf(pop: PopId): string | undefined;
}

/** Returns a function that finds the response to an HTTP-01 challenge which any PoP has published. */
export function httpChallenges({ texts, sites, clock, nameOf }: Deps) {
  return (hostName: string, token: string): string | undefined =>
    texts.named(httpChallengeName(hostName, token)).find(({ issuer, body }) => {
      const site = sites.ofHost(hostName);
      // A PoP outside `allow` could otherwise order a key of its own. A new site may still be unknown here.
      return body.expiresAt > clock.now() && (!site || siteAllows(site, nameOf(issuer) ?? ''));
    })?.body.value;
}
