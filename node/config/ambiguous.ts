// Amounts that people mean in two ways. "1.000GB" is one gigabyte in London and a thousand in Berlin, and "1M" is a minute
// or a month. They are refused where users type them: in TOML, options, variables and RPC.
//
// The parsers still read them. A signed charter contains its rules as they were written, and must stay valid.

/** A number whose point may separate thousands. */
export const GROUPED = /[1-9]\d{0,2}\.\d{3}/;

const POINT = new RegExp(`(?:^|[=,])\\s*[+-]?(${GROUPED.source})\\s*[a-z%]*\\s*(?:,|/[\\w ]*$|$)`, 'i');
/** In a list, "1,500MB" would be two entries, and "2,016" would be 2 and 16. */
const COMMA = /(?:^|[=,])\s*[+-]?\d{1,3},(?:\d+\s*[a-z%]|0\d\d\b)/i;

/** Returns the readings of an ambiguous amount, with what to write for each. */
export function ambiguityOf(raw: string): string | undefined {
  const text = raw.trim();
  const either = (first: string, forFirst: string, second: string, forSecond: string) =>
    `it can be read in two ways: write "${first}" for ${forFirst}, or "${second}" for ${forSecond}`;
  const [, number] = POINT.exec(text) ?? [];
  if (number) {
    const short = String(Number(number));
    const decimal = text.replace(number, short === number ? `${number}0` : short);
    return either(text.replace(number, number.replace('.', '')), 'thousands', decimal, 'a decimal point');
  }
  if (COMMA.test(text))
    return 'it can be read in two ways: write no comma between thousands, and a point before decimals';
  const [, size] = /^([\d.]+ ?(?:[kKMGT]i?)?B) ?\/ ?1?m$/.exec(text) ?? [];
  if (size) return either(`${size}/60s`, 'a minute', `${size}/30d`, 'a month');
  const [, sign, amount, unit = ''] = /^([+-]?)(\d+(?:\.\d+)?)\s*([a-z/]+)$/i.exec(text) ?? [];
  if (unit === 'M') return either(`${sign}${amount}m`, 'minutes', `${sign}${30 * Number(amount)}d`, 'months');
  if (!/^[kmgtKMGT]i?b\/s$/.test(unit)) return undefined;
  const bytes = unit.replace(/^[mgt]|b/g, (letter) => letter.toUpperCase());
  return either(amount + bytes, 'bytes', Number(amount) / 8 + bytes, 'as many bits');
}

/** Whether the value of an option or a key is an amount, by its placeholder in the help. */
export const isAmount = (placeholder: string): boolean =>
  /\b(?:DURATION|FACTOR|H|LENGTHS|LIST|MS|N|NUMBER|RATE|SECONDS|SIZE|TIME)\b/.test(placeholder);
