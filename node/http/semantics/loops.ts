// A request that comes back to its PoP would circle for ever. RFC 9110 has a gateway name itself in Via, but nginx and IIS
// compress nothing for a request with that header. So a PoP names itself in CDN-Loop (RFC 8586). Unrelated PoPs can have
// the same name, so only its id counts there.

export const LOOP_FIELD = 'cdn-loop';

export interface LoopNames {
  readonly name: string;
  /** Hex digits that no other PoP has. */
  readonly loopId: string;
}

/** Returns the name of a PoP as it appears in Via and CDN-Loop. */
export const pseudonymOf = (name: string): string => (/^[\w!#$%&'*+.^`|~-]+$/.test(name) ? name : 'presage');

export const loopField = ({ name, loopId }: LoopNames): [string, string] => [
  LOOP_FIELD,
  `presage; id=${loopId}; pop=${pseudonymOf(name)}`,
];

/** Returns a pattern that finds this PoP in CDN-Loop or Via. */
export function ownEntryPattern({ name, loopId }: LoopNames): RegExp {
  const pseudonym = RegExp.escape(pseudonymOf(name));
  return new RegExp(`(?:^|,)\\s*(?:presage; ?id=${loopId}; ?pop=|[\\w./]+ )${pseudonym}\\s*(?:,|$)`);
}
