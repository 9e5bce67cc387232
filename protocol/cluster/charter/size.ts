/** Maximum size of an encoded charter. */
export const CHARTER_BYTES = 8 << 20;
/** Maximum size of a charter in `DOCUMENT_PROTOCOL`. Larger ones spread by `STANDING_PROTOCOL`. */
export const SMALL_CHARTER_BYTES = 512 * 1024;
/** Maximum number of host names of a site, and of client networks in a charter. */
export const HOSTS_MAX = 20_000;
export const NETWORKS_MAX = 100_000;
