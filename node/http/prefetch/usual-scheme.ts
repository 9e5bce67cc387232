import type { Site } from '../../../protocol/cluster/charter/charter.ts';

/** Lead in requests that the other scheme must catch up before it becomes the usual one. */
const LEAD_MAX = 10_000;

/** The scheme of most recent requests, which fetches without a client use. Behind a front, the listener cannot tell. */
export class UsualScheme {
  readonly #servesHttps: () => boolean;
  #httpsLead = 0;

  constructor(servesHttps: () => boolean) {
    this.#servesHttps = servesHttps;
  }

  /** Whether the clients of a URL arrive with HTTPS. `stated` is its scheme, if the operator has written one. */
  isHttps(site: Pick<Site, 'httpsRedirect'>, stated?: string): boolean {
    if (site.httpsRedirect) return true;
    return stated === undefined ? this.#httpsLead > 0 : stated === 'https' && this.#servesHttps();
  }

  /** Like `isHttps` for each scheme of an announcement. That of most clients counts too, and first, whatever was written. */
  forAnnounced(site: Pick<Site, 'httpsRedirect'>, stated: readonly string[]): boolean[] {
    const all = this.#httpsLead === 0 && stated.length > 0 ? stated : [undefined, ...stated];
    return [...new Set(all.map((scheme) => this.isHttps(site, scheme)))];
  }

  count(isHttps: boolean, times = 1): void {
    this.#httpsLead = Math.max(-LEAD_MAX, Math.min(LEAD_MAX, this.#httpsLead + (isHttps ? times : -times)));
  }
}
