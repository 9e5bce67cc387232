import { PresageError } from '../../../protocol/core/errors.ts';
import { faultOf } from '../../config/written-text.ts';
import { nameBytes } from '../records/name.ts';
import { refuse, seconds } from '../records/presentation.ts';
import { rdataBytes, TYPE, type TypeName, typeNumber } from '../records/rdata.ts';
import { type RecordConfig, ZoneRecords } from './records.ts';

/**
 * Parses and validates a zone file (RFC 1035 §5). Supports `$ORIGIN` and `$TTL`, but not `$INCLUDE` or `$GENERATE`.
 * Calls `warn` for each record that is not served as written. Throws `CONFIG_INVALID` with the line number.
 */
export function parseZoneFile(
  file: string | Uint8Array,
  zone: string,
  warn?: (warning: string) => void,
): RecordConfig[] {
  const reader = new EntryReader(zone);
  const checked = new ZoneRecords(zone);
  const records: RecordConfig[] = [];
  const text = asciiOf(Buffer.from(file));
  for (const [at, line] of text.split(/\r*\n/).entries()) {
    const fault = faultOf(line);
    if (fault) refuse(`line ${at + 1}: ${fault}`);
  }
  for (const entry of entriesOf(text)) {
    const warnHere = (warning: string) => warn?.(`line ${entry.line}: ${warning}`);
    try {
      const record = reader.read(entry);
      if (!record) continue;
      if (checked.covers(record.name)) {
        checked.add(record, warnHere);
        records.push(record);
      } else {
        // The data must still be valid, or a lost line break would hide the next record.
        rdataBytes(record.type, record.value, nameBytes(zone));
        warnHere(`skipped ${record.name}, which is outside the zone`);
      }
    } catch (error) {
      const isPasted = /(?:\\194|(?<!\\\d{3}))\\160/.test(text.split('\n')[entry.line - 1] ?? '');
      const hint = isPasted ? '; the line has a no-break space' : '';
      if (error instanceof PresageError) refuse(`line ${entry.line}: ${error.message}${hint}`);
      throw error;
    }
  }
  return records;
}

/** Removes a byte order mark and writes bytes beyond ASCII as `\DDD`, because a zone file has no encoding. */
const asciiOf = (file: Buffer): string =>
  file
    .toString('latin1')
    .replace(/^\xef\xbb\xbf/, '')
    .replace(/\\\\|\\?([\x80-\xff])/g, (found, byte?: string) => (byte ? `\\${byte.charCodeAt(0)}` : found));

/** Completes each entry with the origin, owner and TTL that earlier entries have set. */
class EntryReader {
  #origin: string;
  #owner: string | undefined;
  #defaultTtl: number | undefined;
  #lastTtl: number | undefined;

  constructor(zone: string) {
    this.#origin = absolute(zone, '.');
  }

  /** Returns undefined for a directive. */
  read({ indented, fields }: Entry): RecordConfig | undefined {
    if (indented) return this.#record([...fields]);
    const [first = '', ...rest] = fields;
    if (first.startsWith('$')) return void this.#directive(first.toUpperCase(), rest);
    this.#owner = absolute(first, this.#origin);
    return this.#record(rest);
  }

  #directive(name: string, [value, extra]: readonly string[]): void {
    if (name !== '$ORIGIN' && name !== '$TTL')
      refuse(`${name} is not supported: expand the file with named-compilezone`);
    if (value === undefined || extra !== undefined) refuse(`${name} takes one value`);
    if (name === '$TTL') this.#defaultTtl = seconds(value);
    else {
      this.#origin = absolute(value, this.#origin);
      nameBytes(this.#origin);
    }
  }

  #record(fields: string[]): RecordConfig {
    const name = this.#owner ?? refuse('the first record has no owner');
    const take = (pattern: RegExp) => (pattern.test(fields[0] ?? '') ? fields.shift() : undefined);
    // The class and the TTL are optional and may come in either order.
    const hasClass = take(CLASS_IN);
    const ttl = take(/^\d/);
    if (!hasClass) take(CLASS_IN);
    if (take(/^(?:ch|hs|class\d+)$/i)) refuse('the class must be IN');
    const type = (fields.shift() ?? refuse('the record type is missing')).toUpperCase() as TypeName;
    const value = fields.join(' ');
    this.#lastTtl = ttl === undefined ? (this.#defaultTtl ?? this.#lastTtl) : seconds(ttl);
    if (this.#lastTtl === undefined && typeNumber(type) === TYPE.SOA) {
      // Before RFC 2308 introduced $TTL, the last field of the SOA record was the default.
      const data = rdataBytes(type, value, nameBytes(this.#origin));
      this.#lastTtl = this.#defaultTtl = data.readUInt32BE(data.length - 4);
    }
    return { name, type, ttl: this.#lastTtl, value, origin: this.#origin };
  }
}

const CLASS_IN = /^(?:in|class1)$/i;

function absolute(name: string, origin: string): string {
  if (name === '@') return origin;
  const plain = name.replace(/\\./g, '_');
  if (plain.includes('"')) refuse(`the name ${name} must not have quotes`);
  if (plain.endsWith('.')) return name;
  return origin === '.' ? `${name}.` : `${name}.${origin}`;
}

interface Entry {
  readonly line: number;
  readonly indented: boolean;
  readonly fields: string[];
}

/** A field, a comment, blanks, or any other character. The last alternative ensures that no text is left over. */
const TOKEN = /((?:"(?:[^"\\\n]|\\[^\n])*"|[^\s"();\\]|\\[^\r\n])+)|;[^\n]*|[ \t]+|./gsy;

/** Yields logical lines: joins lines in parentheses and removes comments. Keeps quotes and escapes. */
function* entriesOf(text: string): Generator<Entry> {
  let entry: Entry | undefined;
  let line = 1;
  let depth = 0;
  const fail = (why: string) => refuse(`line ${line}: ${why}`);
  for (const [piece, field] of `${text}\n`.matchAll(TOKEN)) {
    const isBlank = piece[0] === ' ' || piece[0] === '\t';
    entry ??= { line, indented: isBlank, fields: [] };
    if (field) entry.fields.push(field);
    else if (piece === '\n') {
      line += 1;
      if (depth > 0) continue;
      if (entry.fields.length > 0) yield entry;
      entry = undefined;
    } else if (piece === '(' || piece === ')') {
      depth += piece === '(' ? 1 : -1;
      if (depth < 0) fail('unmatched closing parenthesis');
    } else if (!isBlank && piece !== '\r' && piece[0] !== ';')
      fail(piece === '"' ? 'unclosed quote' : `stray character ${JSON.stringify(piece)}`);
  }
  if (entry) refuse(`line ${entry.line}: unclosed parenthesis`);
}
