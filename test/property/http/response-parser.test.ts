import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { serialize } from '../../../node/http/origins/http1/request-writer.ts';
import { ResponseParser } from '../../../node/http/origins/http1/response-parser.ts';

/** Feeds a response to a parser, cut at the given offsets. */
function parse(text: string, { cuts = [] as number[], isForHead = false, closes = false } = {}) {
  const seen = { statuses: [] as number[], fields: [] as string[], body: '', used: 0, persists: false };
  let trailers: readonly string[] | undefined;
  const parser = new ResponseParser(isForHead, {
    head({ status, fields, persists }) {
      seen.statuses.push(status);
      Object.assign(seen, { fields, persists });
    },
    data(piece) {
      seen.body += piece.toString('latin1');
    },
    end(fields) {
      trailers = fields;
    },
  });
  const offsets = [0, ...cuts.map((cut) => cut % (text.length + 1)).sort((a, b) => a - b), text.length];
  for (const [at, to] of offsets.slice(1).entries())
    seen.used += parser.push(Buffer.from(text.slice(offsets[at], to), 'latin1'));
  if (closes) parser.close();
  return { ...seen, trailers };
}

const everywhere = (text: string) => ({ cuts: [...text].map((_, at) => at) });
const linesOf = (fields: string[][]) => fields.map(([name, value]) => `${name}: ${value}\r\n`).join('');
const fields = fc.array(
  fc.tuple(fc.stringMatching(/^x-[a-z]{1,8}$/), fc.stringMatching(/^([!-~][ -~]{0,20}[!-~])?$/)),
  { maxLength: 4 },
);
/** Bodies look like framing, which must not matter. */
const piece = fc.string({
  unit: fc.constantFrom('\r\n', '\n', '0', 'a', '\xff', 'HTTP/1.1 200 OK\r\n'),
  minLength: 1,
});
const response = fc
  .record({
    interim: fc.array(fc.constantFrom(100, 102, 103), { maxLength: 2 }),
    own: fields,
    pieces: fc.array(piece, { maxLength: 4 }),
    trailers: fc.option(fields, { nil: undefined, freq: 2 }),
    extension: fc.constantFrom('', ';a=b'),
  })
  .map(({ interim, own, pieces, trailers, extension }) => {
    const body = pieces.join('');
    const all = [...own, trailers ? ['transfer-encoding', 'chunked'] : ['content-length', `${body.length}`]];
    const chunks = pieces.map((data) => `${data.length.toString(16)}${extension}\r\n${data}\r\n`).join('');
    const text = [
      ...interim.map((status) => `HTTP/1.1 ${status} Wait\r\n\r\n`),
      `HTTP/1.1 200 OK\r\n${linesOf(all)}\r\n`,
      trailers ? `${chunks}0\r\n${linesOf(trailers)}\r\n` : body,
    ].join('');
    const parts = { statuses: [...interim, 200], fields: all.flat(), body, trailers: trailers?.flat() ?? [] };
    return { text, parts };
  });

describe('The parser of origin responses', () => {
  it('finds the parts and the end of a response, however it is split and whatever follows', () => {
    fc.assert(
      fc.property(response, fc.array(fc.nat()), piece, ({ text, parts }, cuts, surplus) => {
        expect(parse(text + surplus, { cuts })).toEqual({ ...parts, used: text.length, persists: true });
      }),
      { numRuns: 1_000 },
    );
  });

  it('never takes a truncated response for a complete one', () => {
    fc.assert(
      fc.property(response, fc.nat(), ({ text }, length) => {
        expect(parse(text.slice(0, length % text.length), { closes: true }).trailers).toBeUndefined();
      }),
      { numRuns: 1_000 },
    );
  });

  it('repairs only the head, however it is split', () => {
    const body = 'HTTP/1.1 200 OK\na : b\n c\n\n';
    const text = `\r\nHTTP/1.1 103 E\n\n${body}${body}`;
    const parts = { statuses: [103, 200], fields: ['a', 'b c'], body, trailers: [] };
    expect(parse(text, { ...everywhere(text), closes: true })).toMatchObject(parts);
  });

  it.each([
    ['200', true],
    ['204', false],
    ['304', false],
  ])('expects no body with status %s (for HEAD: %s)', (status, isForHead) => {
    const head = `HTTP/1.1 ${status}\r\nContent-Length: 4\r\n\r\n`;
    expect(parse(`${head}body`, { isForHead })).toMatchObject({ body: '', trailers: [], used: head.length });
  });

  it.each([
    ['1.1', 'X: y', true],
    ['1.1', 'Connection: x, Close', false],
    ['1.0', 'X: y', false],
    ['1.0', 'Connection: Keep-Alive', true],
    ['1.0', 'Connection: keep-alive\r\nTransfer-Encoding: chunked', false],
  ])('knows whether a connection of HTTP/%s persists after %j', (version, lines, persists) => {
    expect(parse(`HTTP/${version} 200 OK\r\n${lines}\r\n\r\n`).persists).toBe(persists);
  });

  const ok = 'HTTP/1.1 200 OK\r\n';
  const chunked = `${ok}Transfer-Encoding: chunked\r\n\r\n`;
  it.each([
    ['two blanks in the status line', 'HTTP/1.1  200  OK\r\n\r\nab', []],
    ['a substatus', 'HTTP/1.2 200.1 OK\r\n\r\nab', []],
    ['a control character in a cookie', `${ok}Set-Cookie: a=\x01b\r\n\r\nab`, ['set-cookie', 'a=%01b']],
    ['another control character', `${ok}Cache-Control: private\x7f\r\n\r\nab`, ['cache-control', 'private']],
    ['lines that are no fields', `${ok}X\r\nX(\xe4): z\r\nA: b\r\r\n\r\nab`, ['a', 'b']],
    ['equal lengths', `${ok}Content-Length: 2\r\nContent-Length: 2\r\n\r\nab`, ['content-length', '2']],
    ['chunk lines without CR', `${chunked}1;x=y\na\n1\r\nb\n0\nA: b\n\n`, ['transfer-encoding', 'chunked']],
  ])('accepts %s', (_what, text, fields) => {
    const parts = { statuses: [200], fields, body: 'ab', trailers: expect.any(Array) };
    for (const options of [{}, everywhere(text)])
      expect(parse(text, { ...options, closes: true })).toMatchObject(parts);
  });

  it.each([
    ['another protocol', 'SSH-2.0-OpenSSH\r\n'],
    ['another version', 'HTTP/2.0 200 OK\r\n\r\n'],
    ['a short status', 'HTTP/1.1 20 OK\r\n\r\n'],
    ['a switch of protocols', 'HTTP/1.1 101 Switching\r\n\r\n'],
    ['a status with four digits', 'HTTP/1.1  2000 OK\r\n\r\n'],
    ['a blank in a name', `${ok}X Y: z\r\n\r\n`],
    ['a control character in a name', `${ok}\x0bContent-Length: 1\r\n\r\n`],
    ['a control character in a coding', `${ok}Transfer-Encoding: \x0bchunked\r\n\r\n`],
    ['a coding with an invalid name', `${ok}Transfer-Encoding;: chunked\r\n\r\n`],
    ['a bare CR', `${ok}X: a\rContent-Length: 1\r\n\r\n`],
    ['a NUL', `${ok}X: \0\r\n\r\n`],
    ['two lengths', `${ok}Content-Length: 1\r\nContent-Length: 2\r\n\r\n`],
    ['a length with a sign', `${ok}Content-Length: +1\r\n\r\n`],
    ['a list of lengths', `${ok}Content-Length: 1, 2\r\n\r\n`],
    ['a length and chunks', `${ok}Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n`],
    ['another coding', `${ok}Transfer-Encoding: gzip, chunked\r\n\r\n`],
    ['a chunk size with a prefix', `${chunked}0x1\r\n`],
    ['a chunk size beyond safe integers', `${chunked}${'f'.repeat(14)}\r\n`],
    ['an LF in a quoted chunk extension', `${chunked}1;a="\n`],
    ['a chunk that takes the CR of its line end', `${chunked}2\r\na\r\n`],
    ['a chunk that is too long', `${chunked}1\r\nab\r\n`],
    ['an invalid trailer', `${chunked}0\r\nX Y\r\n\r\n`],
  ])('refuses %s', (_what, text) => {
    for (const options of [{}, everywhere(text)])
      expect(() => parse(text, options)).toThrow(expect.objectContaining({ code: 'ORIGIN_PROTOCOL' }));
  });

  it.each([ok, chunked, `${chunked}0\r\n`])('limits what it holds after %j', (start) => {
    expect(() => parse(start + '0'.repeat(70_000))).toThrow('too large');
  });
});

describe('The head of an origin request', () => {
  const call = { method: 'GET', path: '/', headers: ['host', 'a'], body: null, signal: null };

  it.each([
    { path: '/a b' },
    { path: '/\r\nX: y' },
    { method: 'GET /a' },
    { headers: ['x', 'a\r\ny: b'] },
    { headers: ['x: a\r\ny', 'b'] },
    { headers: ['x', '\u010a'] },
  ])('cannot be changed by %j', (change) => {
    expect(() => serialize({ ...call, ...change }, true)).toThrow('invalid');
  });

  it('states no length that no body follows', () => {
    const headers = ['content-length', '5', 'host', 'a'];
    expect(serialize({ ...call, headers }, true).head).not.toContain('content-length');
    expect(serialize({ ...call, headers, method: 'POST' }, true).head).toBe(
      'POST / HTTP/1.1\r\nhost: a\r\nconnection: keep-alive\r\ncontent-length: 0\r\n\r\n',
    );
  });
});
