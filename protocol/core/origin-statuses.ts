/** Statuses with which a server says that it cannot serve any request at present. They count against its health. */
export const UNAVAILABLE: ReadonlySet<number> = new Set([502, 503, 504]);

/** Whether a status is an error in the sense of RFC 5861 §4. */
export const isServerError = (status: number): boolean => status === 500 || UNAVAILABLE.has(status);

/** Whether a stale response or a replica may be served in place of a status. */
export const isFailure = (status: number): boolean => isServerError(status) || status === 429;

/** Whether a status shows that the origin is failing or overloaded, whatever the URL. Callers should back off. */
export const isDistress = (status: number): boolean => status >= 500 || status === 429 || status === 408;

/** Whether a status may be meant for the address of a PoP: by an allow list, also one that lets others log in, or by country. */
export const isDenial = (status: number): boolean => status === 401 || status === 403 || status === 451;

/** Whether an origin may send a status to turn one requester away: an error, or a redirect such as that to a login. */
export const isRefusal = (status: number): boolean =>
  status >= 400 || status === 302 || status === 303 || status === 307;
