/** Lead in requests that the other scheme must catch up before it becomes the usual one. */
const LEAD_MAX = 10_000;

/** The scheme of most recent requests, which fetches without a client use. Behind a front, the listener cannot tell. */
export class UsualScheme {
  #httpsLead = 0;

  get isHttps(): boolean {
    return this.#httpsLead > 0;
  }

  count(isHttps: boolean, times = 1): void {
    this.#httpsLead = Math.max(-LEAD_MAX, Math.min(LEAD_MAX, this.#httpsLead + (isHttps ? times : -times)));
  }
}
