import { PresageError } from '../../../../protocol/core/errors.ts';
import { type LogRow, member } from './named-fields.ts';

/** What an operator can map, and the name under which `entryOfRow` prefers each to all others. */
const PREFERRED: ReadonlyMap<string, string> = new Map(
  Object.entries({
    time: 'at',
    client: 'client',
    method: 'request_method',
    url: 'request_uri',
    request: 'request',
    path: 'uri',
    query: 'args',
    host: 'http_host',
    status: 'status',
    bytes: 'body_bytes_sent',
    referer: 'referer',
    cache: 'cache',
    range: 'range',
    contentRange: 'content_range',
  }),
);
/** Writers of JSON omit these if they are empty. */
const OPTIONAL = new Set(['args', 'referer', 'cache', 'range', 'content_range']);

/** The preferred names, by the names in a log. */
export type FieldMapping = ReadonlyMap<string, string>;

/** Reads a list such as `time=ts,client=req.ip`. Throws `CONFIG_INVALID`. */
export function parseMapping(text: string): FieldMapping {
  const pairs = text.split(',').map((pair) => {
    const [field = '', name] = pair.split('=', 2).map((part) => part.trim());
    const preferred = PREFERRED.get(field);
    if (preferred && name) return [name, preferred] as const;
    throw new PresageError(
      'CONFIG_INVALID',
      `${pair}: expected FIELD=NAME, with one of ${[...PREFERRED.keys()].join(', ')}`,
    );
  });
  return new Map(pairs);
}

/** Renames the fields of a JSON line. If one is missing, returns the reason as a string. */
export function mapped(row: LogRow, mapping: FieldMapping): LogRow | string {
  const renamed = Object.fromEntries(Object.entries(row).filter(([name]) => !mapping.has(name)));
  for (const [name, preferred] of mapping) {
    renamed[preferred] = row[name] ?? name.split('.').reduce(member, row);
    if (renamed[preferred] === undefined && !OPTIONAL.has(preferred)) return `no field called ${name}`;
  }
  return renamed;
}
