import { type LabelOf, topLevelDomain } from './trace.ts';

/** Longitude of the first PoP on the ring, and thus of the origin: the east of North America. */
const FIRST_DEGREES = -80;
/** A date without summer time in the north, Unix ms. */
const WINTER = Date.UTC(2020, 0, 15);
/** Top-level domains that are not the ISO 3166 code of their country. */
const COUNTRY_OF_DOMAIN = new Map([
  ['uk', 'gb'],
  ['edu', 'us'],
  ['gov', 'us'],
  ['mil', 'us'],
]);

/** Returns the degrees east that the offset of a time zone stands for. */
function degreesOf(timeZone: string): number {
  const name = new Intl.DateTimeFormat('en', { timeZone, timeZoneName: 'longOffset' }).format(WINTER);
  const [, sign = '+', hours = 0, minutes = 0] = /GMT([+-])(\d+):(\d+)/.exec(name) ?? [];
  return (sign === '-' ? -15 : 15) * (Number(hours) + Number(minutes) / 60);
}

/** Estimates the longitude of a country from the median of its time zones. */
function longitudeOf(country: string): number | undefined {
  if (!/^[a-z]{2}$/.test(country)) return undefined;
  const locale = new Intl.Locale('und', { region: country }) as { getTimeZones?(): string[] | undefined };
  const degrees = (locale.getTimeZones?.() ?? []).map(degreesOf).sort((a, b) => a - b);
  return degrees[degrees.length >> 1];
}

/**
 * Sends each client to the nearest PoP of `ringLayout(pops)`. `countryOf` locates addresses; names go by their top-level
 * domain. Returns the arguments of `TraceBuilder.finish`.
 */
export function byLongitude(
  pops: number,
  countryOf: LabelOf = () => undefined,
): [labelOf: LabelOf, placed: ReadonlyMap<string, number>] {
  const labels = new Map<string, string | undefined>();
  const nearest = (country: string) => {
    const degrees = longitudeOf(COUNTRY_OF_DOMAIN.get(country) ?? country);
    if (degrees === undefined) return undefined;
    return String(Math.round((pops * (degrees - FIRST_DEGREES + 360)) / 360) % pops);
  };
  const labelOf: LabelOf = (client) => {
    const country = (countryOf(client) ?? topLevelDomain(client) ?? '').toLowerCase();
    if (!labels.has(country)) labels.set(country, nearest(country));
    return labels.get(country);
  };
  return [labelOf, new Map(Array.from({ length: pops }, (_, pop) => [String(pop), pop]))];
}
