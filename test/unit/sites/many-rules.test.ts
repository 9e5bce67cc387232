import { generateKeyPairSync } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { charterFromTable } from '../../../node/cluster/charter-toml.ts';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { standaloneGenesis } from '../../../node/cluster/standalone.ts';
import { encodeCharter, openCharter } from '../../../protocol/cluster/charter/document.ts';
import { rawPublicKey } from '../../../protocol/cluster/membership/pop-key.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { actionOf, locationOf } from '../../../protocol/sites/actions.ts';
import { effectiveRulesOf, type RuledSite } from '../../../protocol/sites/effective-rules.ts';
import { covers, listed, patternOf } from '../../../protocol/sites/patterns.ts';
import { RuleIndex } from '../../../protocol/sites/rule-index.ts';

const SITE = { id: 'shop', hosts: ['*'], origin: 'http://o' };
const times = <T>(length: number, make: (at: number) => T) => Array.from({ length }, (_, at) => make(at));

function answer(site: RuledSite, target: string, address = '192.0.2.1') {
  const [path = '', query = ''] = target.split('?');
  const action = actionOf(effectiveRulesOf(site, 'a.example', path), {
    method: 'GET',
    query,
    address,
    raw: [],
  });
  return action?.kind === 'respond' ? (locationOf(action.rule, path, '') ?? action.status) : undefined;
}

function signed(sites: object[]) {
  const { privateKey } = generateKeyPairSync('ed25519');
  const genesis = standaloneGenesis(privateKey);
  const charter = charterFromTable({ version: 1, regions: ['eu'], sites }, 'test', genesis, privateKey);
  return openCharter(encodeCharter(charter, genesis, privateKey), rawPublicKey(privateKey), genesis);
}

describe('A large charter', () => {
  it('has 10,000 redirects by path and parameter, and as many networks', () => {
    const from = times(10_000, (at) => `10.${at >> 8}.${at & 255}.0/25`);
    const redirects = times(10_000, (at) => ({
      ...(at % 2 ? { path: [`/old/${at}`] } : { path: ['/'], query: [`p=${at}`] }),
      respond: 301,
      location: `/new/${at}`,
    }));
    const { charter } = signed([{ ...SITE, rules: [{ from, respond: 403 }, ...redirects] }]);
    const site = charter.sites[0]!;
    const targets = ['/old/9999', '/old/99990', '/?x=1&p=9998', '/?p=9999'];
    expect(targets.map((target) => answer(site, target))).toEqual([
      '/new/9999',
      undefined,
      '/new/9998',
      undefined,
    ]);
    expect(['10.39.15.127', '10.39.15.128'].map((address) => answer(site, '/', address))).toEqual([
      403,
      undefined,
    ]);
  });

  it('is refused with the limit that it exceeds', () =>
    expect(() => readSite({ ...SITE, rules: times(20_001, () => ({})) })).toThrow(
      'site shop: it has 20001 rules, and may have at most 20000',
    ));
});

describe('The index of rules', () => {
  it.each(['/blog/*/post-N', '/*/post-N/*', '/blog/post-N*'])(
    'finds few among many rules like %s',
    (form) => {
      const paths = times(1_000, (at) => listed([form.replace('N', `${at}x`)], patternOf));
      const index = new RuleIndex(paths.map((path) => ({ host: undefined, path })));
      expect(index.candidates('a', '/blog/2020/other/')).toEqual([]);
      expect(index.candidates('a', form.replace('N', '7x'))).toEqual([7]);
    },
  );

  it('leaves out no rule that matches', () => {
    const random = seededRandom(1);
    const pick = (count: number) => Math.floor(random.float() * count);
    const text = (letters: string) => times(1 + pick(5), () => letters[pick(letters.length)]).join('');
    const list = () =>
      pick(4)
        ? listed(
            times(1 + pick(2), () => `${pick(6) ? '' : '!'}${text('aab/*')}`),
            patternOf,
          )
        : undefined;
    const rules = times(300, () => ({ host: list(), path: list() }));
    const index = new RuleIndex(rules);
    for (const [host, path] of times(500, () => [text('ab/'), text('ab/')] as const)) {
      const holds = (at: number) => {
        const rule = rules[at]!;
        return (!rule.host || covers(rule.host, host)) && (!rule.path || covers(rule.path, path));
      };
      expect(index.candidates(host, path).filter(holds)).toEqual([...rules.keys()].filter(holds));
    }
  });
});

describe('A condition matches its own text', () => {
  const blocking = (conditions: object) => readSite({ ...SITE, rules: [{ ...conditions, respond: 403 }] });

  it.each(['192.0.2.1', '::ffff:192.0.2.1'])('with a mapped address, for %s', (address) =>
    expect(answer(blocking({ from: ['::ffff:192.0.2.1'] }), '/', address)).toBe(403),
  );

  it.each(['utf8', 'latin1'] as const)('in a header in %s', (encoding) => {
    const effectiveRules = effectiveRulesOf(blocking({ header: ['x-name=Müller'] }), 'a.example', '/');
    const raw = ['X-Name', Buffer.from('Müller', encoding).toString('latin1')];
    expect(actionOf(effectiveRules, { method: 'GET', query: '', address: '', raw })).toMatchObject({
      status: 403,
    });
  });

  it.each(['a+b', 'a%20b', 'a%2Bb'])('with a plus sign, for %s', (value) =>
    expect(answer(blocking({ query: ['q=a+b'] }), `/?q=${value}`)).toBe(403),
  );
});

it('encodes a capture in the query of a redirect', () => {
  const site = readSite({ ...SITE, rules: [{ path: ['/s/*'], respond: 302, location: '/$1?q=$1' }] });
  expect(answer(site, '/s/a&b=c+d')).toBe('/a&b=c+d?q=a%26b%3Dc%2Bd');
});
