import { generateKeyPairSync } from 'node:crypto';
import { dirname, resolve } from 'node:path';
import { type Command, Option } from 'commander';
import * as v from 'valibot';
import type { Site } from '../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import { rulesOf } from '../../protocol/sites/effective-rules.ts';
import { candidateOf, markedRules } from '../../protocol/sites/shadow-rules.ts';
import { Sites } from '../../protocol/sites/sites.ts';
import { siteWarnings } from '../../protocol/sites/warnings.ts';
import { splitUrl } from '../admin/rpc/results/names.ts';
import {
  type DescribedRequest,
  explainRules,
  REQUEST_OPTIONS,
  REQUEST_PARAMS,
} from '../admin/rpc/results/rules.ts';
import { charterFromTable } from '../cluster/charter-toml.ts';
import { readText } from '../cluster/files.ts';
import { presetNames, presetText } from '../cluster/presets.ts';
import { previewCharter, standaloneGenesis } from '../cluster/standalone.ts';
import { inFile, inlineToml } from '../cluster/toml-issues.ts';
import { loadConfig } from '../config/config.ts';
import { readToml } from '../config/toml.ts';
import { type CommandIo, jsonText, printable } from '../platform/terminal.ts';
import { repeated } from './daemon-options.ts';
import { signedSites } from './sign.ts';

interface RulesOptions extends Omit<DescribedRequest, 'headers'> {
  readonly header?: string[];
  readonly preset?: string;
  readonly json?: boolean;
}

/** Maximum number of hosts that an error lists. */
const HOSTS_SHOWN = 50;

const EXAMPLES = `
Examples:
  presage rules charter.toml
  presage rules presage.toml https://www.example.net/shop --header "Cookie: cart=1"
  presage rules --preset wordpress
  presage rules --preset wordpress https://www.example.net/wp-admin/
`;

export function rulesCommand(command: Command, io: CommandIo): void {
  command
    .description(
      'Check the rules of a file, and list them in the order in which they apply. With a URL, show what they do ' +
        'with a request. Needs no daemon.',
    )
    .argument('[FILE]', 'Charter, as TOML or signed with cluster.pem beside it, or configuration file')
    .argument('[URL]', 'URL of the request')
    .addOption(new Option('--preset <NAME>', 'Preset to use instead of a file').choices(presetNames()))
    .option(REQUEST_OPTIONS.method, 'Method of the request [GET]')
    .option(REQUEST_OPTIONS.headers, 'Header of the request, as "Name: value". May be repeated.', repeated)
    .option(REQUEST_OPTIONS.from, 'Address of the client')
    .option('--json', 'Print the result as JSON')
    .addHelpText('after', EXAMPLES)
    .action(async (first: string | undefined, second: string | undefined, options: RulesOptions) => {
      const { preset, json } = options;
      if (preset === undefined ? first === undefined : second !== undefined)
        command.error('error: expected either FILE or --preset');
      const url = preset === undefined ? second : first;
      if (preset !== undefined && url === undefined && !json) return void io.stdout.write(presetText(preset));
      const sites = preset === undefined ? await sitesIn(resolve(io.cwd, first!)) : presetSites(preset);
      const warnings = [...siteWarnings(sites)];
      const [result, lines] = url === undefined ? listing(sites) : explanation(sites, url, options);
      io.stdout.write(`${json ? jsonText({ ...result, warnings }) : lines.map(printable).join('\n')}\n`);
      for (const warning of warnings) io.stderr.write(`warning: ${printable(warning)}\n`);
    });
}

/** Reads a charter without its operator. The secrets of its sites are random. */
function unsignedSites(table: unknown, directory?: string): readonly Site[] {
  const { privateKey } = generateKeyPairSync('ed25519');
  return charterFromTable(table, 'preview', standaloneGenesis(privateKey), privateKey, undefined, directory)
    .sites;
}

const presetSites = (preset: string): readonly Site[] =>
  unsignedSites({
    version: 1,
    regions: ['any'],
    sites: [{ id: 'default', hosts: ['*'], origin: 'http://origin', preset }],
  });

async function sitesIn(file: string): Promise<readonly Site[]> {
  const text = await readText(file, 'the file with the rules');
  if (text.startsWith('-----BEGIN')) return (await signedSites(dirname(file), file)).all;
  const { table } = readToml(file);
  if ('version' in table || 'regions' in table)
    return inFile(file, () => unsignedSites(table, dirname(file)));
  const config = loadConfig({ file });
  if (config.cluster.charter !== undefined)
    throw new PresageError(
      'RPC_PARAMS',
      `${file} takes its sites from ${config.cluster.charter}: name that file, or its TOML`,
    );
  return previewCharter(config).sites;
}

type Output = [result: object, lines: string[]];

function listing(sites: readonly Site[]): Output {
  const listed = sites.map((site) => ({
    site: site.id,
    rules: markedRules(site, rulesOf(candidateOf(site))),
  }));
  const lines = listed.flatMap(({ site, rules }) => [
    `site ${site}${rules.length === 0 ? ': no rules' : ''}`,
    ...rules.map(({ name, ...rest }) => `    ${name}: ${inlineToml(rest)}`),
  ]);
  return [{ sites: listed }, sites.length === 0 ? ['no sites'] : lines];
}

function explanation(sites: readonly Site[], url: string, { method, header, from }: RulesOptions): Output {
  const request = v.safeParse(v.object(REQUEST_PARAMS), { method, headers: header, from });
  if (!request.success) {
    const [{ input, message }] = request.issues;
    throw new PresageError('RPC_PARAMS', `${inlineToml(input)}: ${message}`);
  }
  const { host, target } = splitUrl(url);
  const site = new Sites({ sites }).ofHost(host);
  if (!site) {
    const hosts =
      sites
        .flatMap((one) => one.hosts)
        .slice(0, HOSTS_SHOWN)
        .join(', ') || 'none';
    throw new PresageError('RPC_PARAMS', `no site has the host ${host}; the hosts are: ${hosts}`);
  }
  const { verdict, facts } = explainRules(site, host, target, request.output);
  const lines = Object.entries(facts).map(([setting, value]) => `    ${setting}: ${value}`);
  return [{ site: site.id, verdict, facts }, [`rules: ${verdict}`, ...lines]];
}
