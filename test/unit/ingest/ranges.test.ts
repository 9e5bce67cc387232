import { expect, it } from 'vitest';
import { parseCombined } from '../../../node/ingest/logs/formats/combined.ts';
import { entryOfRow } from '../../../node/ingest/logs/formats/named-fields.ts';
import { loggedRangeOf } from '../../../node/ingest/logs/formats/range.ts';
import { templateParser } from '../../../node/ingest/logs/formats/template.ts';

it.each([
  ['bytes=100-', undefined, { start: 100 }],
  ['bytes=100-199, 300-399', undefined, { start: 100 }],
  ['bytes=-50', undefined, { start: -50 }],
  ['bytes=-50', 'bytes 450-499/500', { start: 450, size: 500 }],
  [undefined, 'bytes 7-9/*', { start: 7 }],
  ['bytes=-0', 'bytes */500', undefined],
  ['items=1-2', undefined, undefined],
  [`bytes=${'9'.repeat(30)}-`, undefined, undefined],
])('reads Range %s and Content-Range %s', (range, contentRange, expected) => {
  expect(loggedRangeOf(range, contentRange)).toEqual(expected);
});

it('finds the range of a 206 after the combined format, in a template and in named fields', () => {
  const line = '10.0.0.1 - - [01/Jan/2026:00:00:00 +0000] "GET /a HTTP/1.1" 206 9 "-" "-" "bytes=5-"';
  const template = templateParser('$msec $remote_addr $uri $sent_http_content_range $status');
  const row = { time: '1700000000', 'c-ip': '10.0.0.1', url: '/a', status: '206' };
  expect([
    parseCombined(line, ''),
    template('1700000000 10.0.0.1 /a bytes 5-9/10 206', ''),
    entryOfRow({ ...row, 'sc-range-start': '5' }, ''),
    entryOfRow({ ...row, request: { headers: { Range: ['bytes=5-9'] } } }, ''),
  ]).toMatchObject(Array(4).fill({ range: { start: 5 } }));
  expect(parseCombined(line.replace('206', '200'), '')).not.toHaveProperty('range');
});
