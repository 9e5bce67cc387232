import { PresageError } from '../../../protocol/errors.ts';
import { nameBytes } from '../records/name.ts';
import { seconds, type TypeName, typeNumber } from '../records/rdata.ts';
import type { RecordConfig } from './zone.ts';

/** Maximum size of a zone file. A million records take about 60 MB. */
const MAX_FILE_CHARACTERS = 128 << 20;

/**
 * Parses a zone file (RFC 1035 §5) and makes all names absolute. Supports `$ORIGIN` and `$TTL`, but not `$INCLUDE` or
 * `$GENERATE`. Throws `CONFIG_INVALID` with the line number.
 */
export function parseZoneFile(text: string, zone: string): RecordConfig[] {
  if (text.length > MAX_FILE_CHARACTERS)
    throw new PresageError('CONFIG_INVALID', 'the zone file is too large');
  let origin = zone.endsWith('.') ? zone : `${zone}.`;
  let defaultTtl: number | undefined;
  let lastTtl: number | undefined;
  let owner: string | undefined;
  const records: RecordConfig[] = [];
  for (const { line, indented, fields } of entriesOf(text)) {
    const fail = (why: string) =>
      new PresageError('CONFIG_INVALID', `zone file of ${zone}, line ${line}: ${why}`);
    const [first, value] = fields;
    if (first === undefined) continue;
    if (first.startsWith('$')) {
      if (value === undefined || fields.length > 2) throw fail(`${first} takes one value`);
      if (first.toUpperCase() === '$ORIGIN') origin = absolute(value, origin);
      else if (first.toUpperCase() === '$TTL') defaultTtl = seconds(value, fail);
      else throw fail(`${first} is not supported`);
      continue;
    }
    if (!indented) owner = absolute(first, origin);
    if (owner === undefined) throw fail('the first record has no owner');
    let ttl: number | undefined;
    const rest = fields.slice(indented ? 0 : 1);
    // The class and the TTL are optional and may come in either order.
    for (const field of rest.slice(0, 2)) {
      if (ttl === undefined && /^\d+([smhdw]\d+)*[smhdw]?$/i.test(field)) ttl = seconds(field, fail);
      else if (!/^in$/i.test(field)) break;
      rest.shift();
    }
    const type = rest.shift();
    if (type === undefined) throw fail('the record type is missing');
    if (typeNumber(type) === undefined) throw fail(`${type} is not a supported record type`);
    const chosen = ttl ?? defaultTtl ?? lastTtl;
    lastTtl = chosen;
    const upper = type.toUpperCase() as TypeName;
    const data = NAMES_IN.get(upper);
    const rdata = rest.map((field, at) => (data?.includes(at) ? absolute(field, origin) : field)).join(' ');
    records.push({ name: owner, type: upper, ttl: chosen, value: rdata });
    nameBytes(owner);
  }
  return records;
}

/** Which fields of a type's data are names. */
const NAMES_IN = new Map<TypeName, readonly number[]>([
  ['NS', [0]],
  ['CNAME', [0]],
  ['PTR', [0]],
  ['SOA', [0, 1]],
  ['MX', [1]],
  ['SRV', [3]],
  ['SVCB', [1]],
  ['HTTPS', [1]],
]);

function absolute(name: string, origin: string): string {
  if (name === '@') return origin;
  if (name.endsWith('.') && !/(^|[^\\])(\\\\)*\\\.$/.test(name)) return name;
  return origin === '.' ? `${name}.` : `${name}.${origin}`;
}

interface Entry {
  readonly line: number;
  readonly indented: boolean;
  readonly fields: readonly string[];
}

/** Yields logical lines: joins lines in parentheses and removes comments. Keeps quotes and escapes. */
function* entriesOf(text: string): Generator<Entry> {
  const token =
    /"(?:[^"\\\n]|\\[^\n])*"|;[^\n]*|[()]|\r?\n|[ \t]+|(?:[^\s"();\\]|\\[^\n])+(?:"(?:[^"\\\n]|\\[^\n])*")?|./gy;
  let fields: string[] = [];
  let line = 1;
  let startedAt = 1;
  let indented = false;
  let atStart = true;
  let depth = 0;
  for (const [piece] of text.matchAll(token)) {
    const fail = (why: string) => new PresageError('CONFIG_INVALID', `zone file, line ${line}: ${why}`);
    if (piece === '\n' || piece === '\r\n') {
      if (depth === 0) {
        yield { line: startedAt, indented, fields };
        fields = [];
        indented = false;
        atStart = true;
      }
      line += 1;
      continue;
    }
    if (atStart) {
      startedAt = line;
      indented = /^[ \t]/.test(piece);
    }
    atStart = false;
    if (piece === '(') depth += 1;
    else if (piece === ')') {
      depth -= 1;
      if (depth < 0) throw fail('unmatched closing parenthesis');
    } else if (piece === '"') throw fail('unclosed quote');
    else if (!/^[ \t;]/.test(piece)) fields.push(piece);
  }
  if (depth > 0)
    throw new PresageError('CONFIG_INVALID', `zone file, line ${startedAt}: unclosed parenthesis`);
  yield { line: startedAt, indented, fields };
}
