import type { Field } from './fields.ts';
import { bigEndian, integer, refuse, type Tokens } from './presentation.ts';

/** Altitudes count from this depth below the reference spheroid, cm. */
const BASE_CM = 10_000_000;
/** Default size, horizontal precision and vertical precision. */
const DEFAULT_EXTENTS = ['1m', '10000m', '10m'];

/** The data of a LOC record (RFC 1876), such as `52 22 23.5 N 4 53 E -2m 30m`. */
export const LOCATION: Field = {
  read(tokens) {
    const latitude = angle(tokens, 90, 'N', 'S');
    const longitude = angle(tokens, 180, 'E', 'W');
    const altitude = BASE_CM + centimeters(tokens.word(), -BASE_CM, 0xffff_ffff - BASE_CM);
    const extents = DEFAULT_EXTENTS.map((fallback) => extent(tokens.next ? tokens.word() : fallback));
    return Buffer.concat([
      Uint8Array.of(0, ...extents),
      ...[latitude, longitude, altitude].map((value) => bigEndian(value, 4)),
    ]);
  },
  end: (_, at) => at + 16,
};

/** Reads degrees, optional minutes and seconds, and a direction. Returns 2³¹ plus thousandths of an arcsecond. */
function angle(tokens: Tokens, degreesMax: number, positive: string, negative: string): number {
  const optional = () => (/^\d/.test(tokens.next ?? '') ? tokens.word() : '0');
  const minutes = 60 * integer(tokens.word(), degreesMax) + integer(optional(), 59);
  const seconds = optional();
  const value = 60_000 * minutes + Math.round(1000 * Number(seconds));
  if (!/^[0-5]?\d(\.\d{0,3})?$/.test(seconds) || value > 3_600_000 * degreesMax)
    refuse('an angle is out of range');
  const direction = tokens.word();
  if (direction !== positive && direction !== negative)
    refuse(`${direction} must be ${positive} or ${negative}`);
  return 2 ** 31 + (direction === positive ? value : -value);
}

function centimeters(text: string, min: number, max: number): number {
  const value = Math.round(100 * Number.parseFloat(text));
  if (/^-?\d+(\.\d{0,2})?m?$/.test(text) && value >= min && value <= max) return value;
  return refuse(`${text} is not a length from ${min / 100}m to ${max / 100}m`);
}

/** Encodes a length as its first digit and a power of ten, as the RFC prescribes. */
function extent(text: string): number {
  const digits = String(centimeters(text, 0, 9e9));
  return (Number(digits[0]) << 4) | (digits.length - 1);
}
