import { expect, it, onTestFinished } from 'vitest';
import { checkChallenges } from '../../../../node/cli/doctor/challenges.ts';
import { explainConfig } from '../../../../node/config/config.ts';
import { startResolver } from '../../../acme/resolver.ts';
import { charterOf } from '../../../unit/certificates/cluster.ts';

it('doctor tells the challenge for each name, and the record that would allow DNS-01', async () => {
  const resolver = await startResolver();
  onTestFinished(() => resolver.close());
  resolver.aliases.set('_acme-challenge.alias.test', 'detour.test');
  resolver.aliases.set('detour.test', 'target.cdn.test');
  resolver.aliases.set('_acme-challenge.elsewhere.test', 'provider.test');
  const charter = charterOf(
    'hosts = ["alias.test", "elsewhere.test", "www.cdn.test"]\nzone = "cdn.test"\ncertificateNames = ["*.wild.test"]',
  );
  const record = (name: string) =>
    `add this record at your DNS provider: _acme-challenge.${name}. CNAME _acme-challenge.${name}.cdn.test.`;
  expect(await checkChallenges(explainConfig({ env: {} }).config, charter, resolver.address)).toMatchObject([
    { status: 'error', remedy: `To allow DNS-01, ${record('wild.test')}` },
    { status: 'ok', message: 'alias.test is validated by DNS-01' },
    {
      status: 'ok',
      message: `elsewhere.test is validated by HTTP-01 on port 80; for DNS-01, ${record('elsewhere.test')}`,
    },
    { status: 'ok', message: 'www.cdn.test is validated by DNS-01' },
  ]);
});
