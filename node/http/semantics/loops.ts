// A request that comes back to its PoP would circle for ever. RFC 9110 has a gateway name itself in Via, but nginx and IIS
// compress nothing for a request with that header. So a PoP names itself in CDN-Loop (RFC 8586). `via` is its entry in
// the Via of responses, such as `1.1 fra1`.

export const LOOP_FIELD = 'cdn-loop';

const nameIn = (via: string): string => via.slice(via.indexOf(' ') + 1);

export const loopField = (via: string): [string, string] => [LOOP_FIELD, `presage; pop=${nameIn(via)}`];

/** Returns a pattern that finds this PoP in CDN-Loop or Via. */
export function ownEntryPattern(via: string): RegExp {
  const name = nameIn(via).replace(/[.*+?^${}()|[\]\\]/g, '\\$&');
  return new RegExp(`(?:^|,)\\s*(?:presage; ?pop=|[\\w./]+ )${name}\\s*(?:,|$)`);
}
