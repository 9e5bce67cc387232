import { describe, expect, it } from 'vitest';
import { charterFromToml } from '../../../node/cluster/charter-toml.ts';
import { answerChallenge } from '../../../node/http/admission/acme-challenge.ts';
import { withAutomatic } from '../../../node/http/tls/certificates.ts';
import { httpChallenges } from '../../../node/http/tls/http-challenges.ts';
import { httpChallengeName } from '../../../protocol/certificates/challenges.ts';
import { LETS_ENCRYPT } from '../../../protocol/cluster/charter/acme.ts';
import { encodeCharter, openCharter } from '../../../protocol/cluster/charter/document.ts';
import { rawPublicKey } from '../../../protocol/cluster/membership/pop-key.ts';
import { noticeSigner, signNotice } from '../../../protocol/purge/notices/notice.ts';
import { TextRecords } from '../../../protocol/routing/text-record.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { founder, genesis, operator } from '../../property/consensus/decision/cluster.ts';
import { audienceOf } from '../../support/audience.ts';
import { StepClock } from '../../support/step-clock.ts';
import { charterOf } from './cluster.ts';

const ACME = '[acme]\nacceptTerms = true\n';
const AUTO = 'certificate = "auto"\n';

function signed(acme: string, site: string, hosts = ['www.example.test']) {
  const toml = `version = 1\nregions = ["eu"]\n${acme}\n[[sites]]\nid = "www"\norigin = "http://o.test"\n`;
  const charter = charterFromToml(
    `${toml}hosts = ${JSON.stringify(hosts)}\n${site}`,
    'test',
    genesis,
    operator,
  );
  return openCharter(encodeCharter(charter, genesis, operator), rawPublicKey(operator), genesis);
}

describe('A charter with automatic certificates', () => {
  it('keeps its settings, as features that an older release can name', () => {
    const { charter, features } = signed(
      `${ACME}contact = "ops@example.test"`,
      `${AUTO}certificateNames = ["*.r.cdn.test"]`,
    );
    expect(features).toEqual(['acme', 'sites.certificate', 'sites.certificateNames']);
    expect(charter.acme).toEqual({ directory: LETS_ENCRYPT, contact: 'ops@example.test' });
    expect(charter.sites).toMatchObject([{ certificate: 'auto', certificateNames: ['*.r.cdn.test'] }]);
  });

  it('has only the name of the secret of an external account', () => {
    const { charter, features } = signed(`${ACME}externalAccount = "zerossl"`, AUTO);
    expect([charter.acme?.externalAccount, features.at(-1)]).toEqual(['zerossl', 'acme.externalAccount']);
  });

  it.each<[string, string, string, string[]?]>([
    ['and not the secret itself', `${ACME}externalAccount = "id:key"`, AUTO],
    ['site www: certificate = "auto" needs the table [acme]', '', AUTO],
    ['acme.acceptTerms is missing', '[acme]', AUTO],
    ['acme.acceptTerms = false: expected true', '[acme]\nacceptTerms = false', AUTO],
    ['acme.directory = "http://ca.test": expected', `${ACME}directory = "http://ca.test"`, AUTO],
    ['acme.contact = "ops": expected an e-mail address', `${ACME}contact = "ops"`, AUTO],
    ['did you mean contact?', `${ACME}contacts = "a@b.test"`, AUTO],
    ['files belong in http.tls', ACME, 'certificate = "www.pem"'],
    ['certificateNames needs certificate = "auto"', ACME, 'certificateNames = ["a.test"]'],
    ['needs a host name', ACME, AUTO, ['*']],
    ['cannot name 192.0.2.1', ACME, AUTO, ['192.0.2.1']],
    ['cannot name a_b.test', ACME, AUTO, ['a_b.test']],
    ['cannot name a.*.test', ACME, `${AUTO}certificateNames = ["a.*.test"]`],
    ['the site has 101', ACME, AUTO, Array.from({ length: 101 }, (_, at) => `h${at}.test`)],
  ])('is refused with: %s', (message, acme, site, hosts) => {
    expect(() => signed(acme, site, hosts)).toThrow(message);
  });
});

describe('withAutomatic', () => {
  const pair = (certificate: string, ...names: string[]) => ({ certificate, key: '', names });

  it('leaves the default and their names to the files, also those of a wildcard', () => {
    const files = { ...pair('default', 'a.test'), others: [pair('wildcard', '*.b.test')] };
    expect(withAutomatic(files, [pair('auto', 'a.test', 'x.b.test', 'b.test')])).toEqual({
      ...files,
      others: [...files.others, { ...pair('auto', 'b.test'), isAutomatic: true }],
    });
  });

  it('has a default without files, and nothing without any certificate', () => {
    expect(withAutomatic(undefined, [pair('auto', 'a.test')])?.certificate).toBe('auto');
    expect(withAutomatic(undefined, [])).toBeUndefined();
  });
});

describe('An HTTP challenge', () => {
  const clock = new StepClock();
  const [inside, outside] = [founder(1), founder(2)];
  const texts = new TextRecords();
  const publish = ({ pop, key }: typeof inside, token: string, lifeMs: number) => {
    const name = httpChallengeName('www.example.test', token);
    const body = { name, value: `${token}.proof`, expiresAt: clock.now() + lifeMs };
    texts.apply(signNotice({ issuer: pop, seq: 1, body }, texts, noticeSigner(key)));
  };
  publish(inside, 'own', 1_000);
  publish(inside, 'expired', 0);
  publish(outside, 'foreign', 1_000);
  const sites = new Sites(charterOf('allow = ["in"]'));
  const responseTo = httpChallenges({
    texts,
    sites,
    clock,
    audience: audienceOf('in', { nameOf: (pop) => (pop === inside.pop ? 'in' : 'out') }),
  });

  it.each([
    ['GET', 'Host', 'WWW.example.test:80', 'own', 'own.proof'],
    ['HEAD', ':authority', 'www.example.test', 'own', 'own.proof'],
    ['POST', 'host', 'www.example.test', 'own', undefined],
    ['GET', 'host', 'other.example.test', 'own', undefined],
    ['GET', 'host', 'www.example.test', 'unknown', undefined],
    ['GET', 'host', 'www.example.test', 'expired', undefined],
    ['GET', 'host', 'www.example.test', 'foreign', undefined],
  ])('%s with %s %s and the token "%s" gets %s', (method, field, host, token, text) => {
    const head = {
      method,
      url: `/.well-known/acme-challenge/${token}`,
      rawHeaders: ['via', 'host', field, host],
    };
    expect(answerChallenge(head, responseTo)?.text).toBe(text);
  });
});
