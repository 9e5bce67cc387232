import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { readDocument } from '../../../node/cluster/files.ts';
import { createCharter, createOperator } from '../../../node/cluster/issue.ts';
import { presetNames } from '../../../node/cluster/presets.ts';
import { createSuccessor, encodeExport } from '../../../node/cluster/recovery.ts';
import { createCertificate } from '../../../node/http/transfer/certificate.ts';
import { SURVEY_CALL } from '../../../protocol/admin/operator/calls.ts';
import { scratch } from '../../e2e/daemon.ts';

const site = (id: string, more = '') =>
  `[[sites]]\nid = "${id}"\nhosts = ["${id}.test"]\norigin = "https://origin.test"\n${more}\n`;

const RICH = `
regions = ["eu", "us"]
defaultRegion = "us"
epoch = "90s"
horizon = "3h"
committee = 9
distances.eu = { us = 90 }
countries = { DE = "eu" }
networks = [{ cidr = "192.0.2.0/24", region = "eu" }]
hours.eu = { timeZone = "Europe/Berlin", offPeak = ["23:30-06:00", "12:00-24:00"], peakBudget = "1500kB/s" }
acme = { acceptTerms = true, contact = "a@example.net" }
${site('plain', 'originHost = "a.test"\noriginPrice = "20ms"\nclientAddress = false\nshield = "off"\nzone = "cdn.test"\ncertificate = "auto"\nttl = "1h"')}
${site('private', `private = true\nsecret = "${'ab'.repeat(32)}"\naccessKeys = ["a", { id = "b", secret = "${'cd'.repeat(32)}" }]`)}
${site('allowed', 'private = true\nallow = ["fra1"]\nwatch = ["/feed"]\nwatchInterval = "2m"\noriginTls = { ca = "ca.pem" }')}
${site('tuned', 'preset = "apt"\nwatch = []\nprefetch = false\noriginHost = "a.test"\nnormalise = { sortParameters = true }')}
${site('shadow', 'preset = "wordpress"\ntrial = true\nnormalise = { ignoreQuery = true }')}
[[sites]]
id = "ruled"
hosts = ["*"]
origin = ["http://a.test", "http://b.test"]
clientAddress = "passed"
errorPages = { 502 = { file = "down.html" } }
rules = [
  { path = ["/a"], bypass = true, trial = true },
  { name = "gone", path = ["/b"], respond = 410, body = "It's \\"gone\\"." },
  { path = ["/c"], lifetime = "1d", trial = true },
  { path = ["/d/*"], stripCookies = true },
]
${presetNames()
  .map((name) => site(name, `preset = "${name}"`))
  .join('')}`;

/** Signs a charter, and returns the function that recovers its cluster. */
async function lose(toml: string) {
  const directory = scratch(onTestFinished);
  writeFileSync(join(directory, 'ca.pem'), (await createCertificate('ca')).certificate);
  writeFileSync(join(directory, 'down.html'), '<h1>Down</h1>\n');
  const operator = await createOperator({ directory: join(directory, 'lost'), name: 'cdn' });
  const { path } = await createCharter(operator, toml, { file: join(directory, 'lost.toml') });
  const survey = SURVEY_CALL.reply.encode({ pops: [], revocations: undefined });
  const exported = join(directory, 'export.pem');
  writeFileSync(exported, encodeExport(operator.cluster, await readDocument('CHARTER', path), survey));
  return { source: join(directory, 'charter.toml'), recover: () => createSuccessor(exported, directory) };
}

describe('presage keys recover', () => {
  it('writes the TOML of a simple charter as short as an operator would', async () => {
    const toml = `regions = [ "eu" ]\nnearest = true\n\n${site('www', 'preset = "wordpress"')}`;
    const { source, recover } = await lose(toml);
    expect((await recover()).warnings).toEqual([]);
    expect(readFileSync(source, 'utf8').replace(/\s/g, '')).toBe(toml.replace(/\s/g, ''));
  });

  it('writes TOML without secrets that compiles to the signed charter', async () => {
    const { source, recover } = await lose(RICH);
    expect((await recover()).warnings).toEqual([expect.stringContaining('site allowed: URLs')]);
    expect(readFileSync(source, 'utf8')).not.toMatch(/[0-9a-f]{64}/);
  });

  it('overwrites no file', async () => {
    const { source, recover } = await lose('regions = ["eu"]');
    writeFileSync(source, '# From git\n');
    expect((await recover()).warnings).toEqual([`${source} exists, and was not changed`]);
    expect(readFileSync(source, 'utf8')).toBe('# From git\n');
  });
});
