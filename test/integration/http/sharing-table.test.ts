import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { edgeFor, server } from './origins/rig.ts';

const page = readFileSync(new URL('../../../docs/reference/sharing.md', import.meta.url), 'utf8');
const ROWS = page
  .split('\n')
  .filter((line) => line.startsWith('|'))
  .slice(2)
  .map((line) =>
    line
      .split('|')
      .slice(1, -1)
      .map((cell) => cell.trim()),
  );

/** The later clients that get the first one's body, by the words of the table. */
const AUDIENCES: Record<string, string[]> = {
  nobody: [],
  'requests with the same value': ['same'],
  'anonymous clients': ['same', 'anonymous'],
  'anonymous clients, after a 304': ['same 304', 'anonymous 304'],
  'everyone without credentials': ['same', 'anonymous', 'cookie'],
  everyone: ['same', 'anonymous', 'cookie', 'credentials'],
};
const CLIENTS = { anonymous: {}, cookie: { cookie: 'b=2' }, credentials: { authorization: 'Bearer b' } };

const codeIn = (cell: string) => [...cell.matchAll(/`(.*?)`/g)].map(([, code = '']) => code);
const headersIn = (cell: string): Record<string, string> =>
  Object.fromEntries(
    codeIn(cell).map((code) => (code.includes(': ') ? code.split(': ') : ['cache-control', code])),
  );

function responsesIn(cell: string) {
  const [fields = '', statuses = '200'] = cell.split('status');
  return fields
    .split(' or ')
    .flatMap((one) => statuses.match(/\d+/g)!.map((status) => [Number(status), headersIn(one)] as const));
}

describe('The table of what is stored', () => {
  it.each(ROWS)(
    'holds for %s | %s | %s',
    async (response = '', request = '', setting = '', audience = '') => {
      const origin = await server(() => undefined);
      const { get, edge } = await edgeFor(`origin = "${origin.url}"\n${codeIn(setting).join('\n')}`);
      for (const [status, fields] of responsesIn(response)) {
        // Each body is another one, although all have the same ETag and length.
        origin.handler = ({ headers }, to) =>
          void to
            .writeHead(headers['if-none-match'] ? 304 : status, { ...fields, etag: '"a"' })
            .end(String(1000 + origin.seen.length));
        const served: string[] = [];
        for (const [name, headers] of Object.entries({ same: headersIn(request), ...CLIENTS })) {
          const path = `/${origin.seen.length}`;
          const first = await get(path, headersIn(request));
          await edge.fills.written();
          const next = await get(path, headers);
          if (next.text === first.text)
            served.push(next.headers['cache-status']?.includes('=304') ? `${name} 304` : name);
        }
        expect(served, `${status} ${JSON.stringify(fields)}`).toEqual(AUDIENCES[audience.split(';')[0]!]);
      }
    },
  );
});
