import { validateHeaderValue } from 'node:http';
import * as v from 'valibot';
import { cookieNamesIn } from '../../../node/http/admission/lane.ts';
import { LEAST_URGENT, readPriority } from '../../../node/http/http2/priorities.ts';
import { unpackClientHeaders } from '../../../node/http/semantics/client-headers.ts';
import { loopField, ownEntryPattern } from '../../../node/http/semantics/loops.ts';
import { RANGES_MAX } from '../../../node/http/semantics/ranges.ts';
import { SHOWN_URL_MAX, shownUrl } from '../../../protocol/admin/monitoring/shown-url.ts';
import { type Rule, rulesSchema } from '../../../protocol/cluster/charter/rule.ts';
import { withVariables } from '../../../protocol/cluster/charter/variables.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { decode, encode } from '../../../protocol/core/wire/codec.ts';
import { corsFields } from '../../../protocol/sites/cors.ts';
import { effectiveRulesOf } from '../../../protocol/sites/effective-rules.ts';
import { originalHost, overflowName } from '../../../protocol/sites/overflow-names.ts';
import { mayExpire } from '../../../protocol/sites/url-tokens.ts';
import { bytesOf, mustHold, type Target, textOf } from '../target.ts';
import { checkedRanges } from './ranges.ts';

const target = (name: string, seeds: string[], run: (text: string) => unknown): Target => ({
  name,
  shape: 'text',
  seeds: seeds.map(bytesOf),
  run: (input) => run(textOf(input)),
});

function checkValues(fields: Iterable<readonly [string, string | false]>): void {
  for (const [name, value] of fields) if (value) validateHeaderValue(name, value);
}

const schema = v.custom<Rule[]>((rules) => v.is(rulesSchema, rules));
const RULES = [
  {
    name: 'a',
    requestHeaders: { 'x-a': '$scheme://$host $remote_addr' },
    responseHeaders: { 'x-b': '$hostname' },
  },
  {
    name: 'b',
    path: ['/A*'],
    ignoreCase: true,
    cors: { origins: ['https://*.example'] },
    errorPages: { '5xx': '$status' },
  },
  { name: 'c', country: ['DE'], respond: 403, body: 'no' },
  { name: 'd', type: ['text/*'], status: ['2xx'], lifetime: '1m' },
];

/** Texts that become headers, or lines for an operator. */
export const headerTargets: readonly Target[] = [
  {
    name: 'rules',
    shape: 'messagepack',
    seeds: RULES.map((rule) => encode([rule])),
    run(input) {
      const rules = decode(input, { name: 'rules', schema, maxBytes: 4_096 });
      const effective = effectiveRulesOf({ rules }, 'h', '/a');
      const { settings } = effective.forResponse?.(200, 'text/html') ?? effective;
      for (const name of ['requestHeaders', 'responseHeaders'] as const)
        checkValues(Object.entries(withVariables(settings[name] ?? {}, name, () => '::1')));
    },
  },
  target(
    'packed-headers',
    ['accept: */*\nreferer: https://a.example/b?c\nuser-agent: a Presage\ncookie: a'],
    (text) => {
      const fields = unpackClientHeaders(text);
      checkValues(fields);
      mustHold(!fields.some(([name]) => name === 'cookie'), 'a cookie is repeated');
    },
  ),
  target('cors', ['https://a.example|x-a, x-b'], (text) => {
    const [origin = '', asked = ''] = text.split('|');
    const raw = [
      'origin',
      origin,
      'access-control-request-method',
      'PUT',
      'access-control-request-headers',
      asked,
    ];
    const fields = corsFields({ origins: ['https://*.example'], headers: ['*'] }, { method: 'OPTIONS', raw });
    checkValues(fields);
    mustHold(
      fields.length === 1 || /^https:\/\/[\w.-]*\.example$/.test(origin),
      'a foreign origin is allowed',
    );
  }),
  target(
    'many-ranges',
    [`bytes=${Array.from({ length: RANGES_MAX }, (_, at) => `${at}000-${at}099`)}`, 'bytes=500-599,0-99'],
    (text) => void checkedRanges(text, 200_000),
  ),
  target('priority', ['u=1, i', 'i=?0, u=7;a, b=(1 "c")'], (text) => {
    const { urgency } = readPriority(text);
    mustHold(
      Number.isInteger(urgency) && urgency >= 0 && urgency <= LEAST_URGENT,
      'the urgency is out of range',
    );
  }),
  target('cdn-loop', ['other; a="b", presage; pop=nyc1', '1.1 nyc1, HTTP/2 proxy'], (text) => {
    const names = { name: 'fra1', loopId: '5e' };
    const own = ownEntryPattern(names);
    mustHold(text.includes('fra1') || !own.test(text), 'another PoP counts as a loop');
    mustHold(own.test(`${text}, ${loopField(names)[1]}`), 'a loop is hidden');
  }),
  target('cookie-names', ['_ga=1; a="b;c"; d'], (text) =>
    mustHold(cookieNamesIn(`${text}; session=1`).includes('session'), 'a session is hidden'),
  ),
  target('overflow-host', [`${overflowName('pop' as PopId, 'a.example', 'cdn.example')}:8443`], (text) => {
    const host = originalHost(text, [{ zone: 'cdn.example', hosts: ['a.example'] }]);
    mustHold(host === undefined || /^a\.example(?::\d+)?$/.test(host), 'it stands for a foreign host');
    return host;
  }),
  target('shown-url', ['h/a;b=c/9f86d081884c7d659a2feaa0%2F?page=2&d'], (text) => {
    const shown = shownUrl(`${text}?&token=sesame`);
    mustHold(shown.length <= SHOWN_URL_MAX && !shown.includes('sesame'), 'it shows too much');
    mustHold(mayExpire(`h/9f86d081884c7d659a2feaa0/${text}`), 'it overlooks a token');
  }),
];
