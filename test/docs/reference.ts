import { writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { GenericSchema } from 'valibot';
import { METHODS } from '../../node/admin/rpc/methods/methods.ts';
import { type JsonSchema, jsonSchema } from '../../node/admin/rpc/openrpc.ts';
import { type ConfigPath, flagOf, PATHS, specOf } from '../../node/config/keys.ts';
import { SITES_MAX } from '../../protocol/cluster/charter/features.ts';
import { CONDITION_ENTRIES_MAX, RULES_LENGTH_MAX, RULES_MAX } from '../../protocol/cluster/charter/rule.ts';
import { CHARTER_BYTES, HOSTS_MAX, NETWORKS_MAX } from '../../protocol/cluster/charter/size.ts';
import { FULL_MESH } from '../../protocol/cluster/membership/topology.ts';
import { ERRORS } from '../../protocol/core/errors.ts';
import { LIMITS } from '../../protocol/core/ports/limits.ts';
import { METRICS } from '../../protocol/core/ports/metrics.ts';
import { PROBLEMS } from '../../protocol/core/problems.ts';
import { commandsPage } from './commands.ts';
import { frontExamples } from './front-examples.ts';
import { anchorOf, type Cells, code, page, table } from './markdown.ts';
import { protocolsPage } from './protocols.ts';
import { siteKeysPage } from './site-keys.ts';

/** The reference pages, generated from the tables in the code. `npm run docs` writes them. */

const CONFIGURATION = `# Configuration

All settings of a PoP are keys of one TOML file. Start Presage with \`--config FILE\`, or set \`PRESAGE_CONFIG\`.
A standalone PoP also has its [sites](../guides/rules.md#add-a-site) there. In a cluster, they are in the [charter](site-keys.md#the-charter).

\`\`\`toml
[http]
listen = "192.0.2.10:80"      # this is http.listen below

[storage]
budget = "500GiB"
\`\`\`

Every key is also a flag and an environment variable. A flag takes precedence over a variable, and a variable over the file.
A variable is \`PRESAGE_\` and the key, in capitals and with underscores: \`storage.maxObject\` is \`PRESAGE_STORAGE_MAX_OBJECT\`.
\`presage config\` prints each effective value and its source.

| value | examples |
| --- | --- |
| SIZE, RATE | \`64MiB\`, \`1GB\` · \`50MiB/s\` |
| DURATION | \`500ms\`, \`30s\`, \`2h\`, \`1d\` |
| HOST:PORT | \`127.0.0.1:8080\`, \`[::1]:8080\`, \`:7401\` for all addresses of the machine |
| MULTIADDR | \`/ip4/192.0.2.10/tcp/7400\`, or \`/dns4/fra1.example.net/tcp/7400\` |
| PATH | Relative to the directory of the file, or to the current directory for flags and variables |

Lists are arrays in the file, repeated flags, or variables with commas. Save every file as UTF-8. An amount with two readings,
such as \`1.000GB\`, \`1M\` or \`100Mb/s\`, is refused.
`;

const RPC = `# RPC

The commands of \`presage\` call a running daemon with JSON-RPC 2.0 over HTTP. Your scripts can do the same:

\`\`\`sh
curl --unix-socket .presage/rpc.sock http://localhost/rpc \\
  --json '{"jsonrpc": "2.0", "id": 1, "method": "status"}'
\`\`\`

The socket is in the data directory. Only the user who runs the daemon can open it. \`rpc.listen\` opens the same interface
on a loopback port. Send the content of \`rpc.token\` in the data directory as a bearer token there.

| request | response |
| --- | --- |
| \`POST /rpc\` | Result of one of the methods below |
| \`GET /events\` | Stream of events (server-sent events); \`?types=a,b\` selects types |
| \`GET /metrics\` | [Metrics](metrics.md) for Prometheus |
| \`GET /healthz\` | Status 200 while the daemon runs. Needs no token. |
| \`GET /readyz\` | Status 200 if the PoP should get new clients, otherwise 503 and the reason. Needs no token. |

Errors have a [code](errors.md) in \`data.code\`. The method \`rpc.discover\` returns this page as an OpenRPC document.
Times are in Unix ms. In the tables, \`[]\` marks the fields of each row of a list.
`;

const METRICS_INTRO = `# Metrics

\`GET /metrics\` returns these metrics in the format of Prometheus. [Metrics, logs and traces](../guides/monitoring.md) shows how to serve them
on a port of their own, with alert rules and a Grafana dashboard. They are also part of the [RPC](rpc.md): set
\`rpc.listen\`, and let Prometheus send the token from \`rpc.token\` in the data directory:

\`\`\`yaml
scrape_configs:
  - job_name: presage
    static_configs: [{ targets: ["127.0.0.1:9090"] }]
    authorization: { credentials_file: /var/lib/presage/rpc.token }
\`\`\`
`;

const POPS_LIMITS = `## PoPs

DNS supports ${FULL_MESH} PoPs. In a larger cluster, a PoP is connected to only some of the others, and its name server returns only those.
\`presage status\` then warns if a site has a zone.

Traffic between PoPs grows with their number. Each of 64 idle PoPs sends about 21 GB a month in 28 messages a second, and receives as much. That is
from the simulator (\`npm run bench -- many-sites traffic\`), so TCP, TLS, pings, health checks and forwarded gossip come on top.`;

const LIMITS_INTRO = `# Limits

Limits keep one client or peer from stopping a PoP, or from slowing down the others. \`presage status --verbose\` shows
each active limit with its current usage. The [metrics](metrics.md) \`presage_limit_max\`, \`presage_limit_used\` and
\`presage_limit_rejected_total\` have its name in the label \`limit\`. [Overload and hostile clients](../guides/fronts.md#overload) explains those for clients.

A *client network* is a /24 for IPv4, or a /48 for IPv6.
The usage shown is that of the busiest client network, peer or thread. For sizes and times, it is the highest of the last one to two
minutes, and hits from memory are not measured.
`;

const ERRORS_INTRO = `# Errors

Every expected error has a code. You find it in error messages of the command line, in logs, in \`data.code\` of
[RPC](rpc.md) errors, and as a label of several [metrics](metrics.md).
`;

const PROBLEMS_INTRO = `# Problems

A problem is something that is wrong with a PoP now. \`presage status --json\` lists each in \`problems\`, with its code, its
subject and a remedy. Programs should test the code, because the sentences may change.

The [dashboard](../guides/monitoring.md#the-dashboard) and \`presage overview\` show the problems of all PoPs. The column "status" says whether
\`presage status\` prints a problem too. The column "not ready" has the reason that [probes](../guides/maintenance.md) then give.
`;

/** A method as the pages show it. */
interface Method {
  readonly summary: string;
  readonly params: GenericSchema;
  readonly result: GenericSchema;
  readonly command?: object | undefined;
}

function configurationPage(): string {
  const sectionOf = (path: ConfigPath) => (path.includes('.') ? (path.split('.')[0] ?? '') : 'general');
  const sections = Map.groupBy(PATHS, sectionOf);
  const tables = [...sections].map(([section, paths]) => {
    const rows = paths.map((path) => {
      const { kind, doc } = specOf(path);
      return [code(path), code(`--${flagOf(path)} ${kind.placeholder}`), defaultOf(path), doc];
    });
    return `## ${section}\n\n${table(['key', 'flag', 'default', 'meaning'], rows)}`;
  });
  return page(CONFIGURATION, ...tables);
}

function defaultOf(path: ConfigPath): string {
  if (path === 'name') return 'host name';
  const { default: preset } = specOf(path);
  if (preset === undefined || (Array.isArray(preset) && preset.length === 0)) return '';
  return [preset].flat().map(String).map(code).join(', ');
}

function rpcPage(): string {
  const views: Readonly<Record<string, Method>> = METHODS;
  const listed = new Map<string, string>();
  const methods = Object.entries(views).map(([name, view]) => {
    const { properties = {}, required = [] } = jsonSchema(view.params);
    const parameters = Object.entries(properties).map(([parameter, schema]) => [
      code(parameter),
      typeOf(schema),
      required.includes(parameter) ? 'required' : presetOf(schema),
      schema.description ?? '',
    ]);
    const result = jsonSchema(view.result);
    const same = listedAt(result, name, '', listed);
    return [
      `## ${name}`,
      `${view.summary}.`,
      ...(view.command
        ? [`Command: [${code(`presage ${name.replace('.', ' ')}`)}](commands.md#${name.replace('.', '-')})`]
        : []),
      ...(parameters.length > 0 ? [table(['parameter', 'type', 'default', 'meaning'], parameters)] : []),
      same
        ? `The result has the fields of ${same}.`
        : table(['result', 'type', 'meaning'], fieldsOf(result, name, listed)),
    ].join('\n\n');
  });
  return page(RPC, ...methods);
}

const presetOf = ({ default: preset }: JsonSchema) => (preset === undefined ? '' : code(String(preset)));

function typeOf(schema: JsonSchema): string {
  if (schema.enum) return schema.enum.map(code).join(', ');
  if (schema.anyOf) return schema.anyOf.map(typeOf).join(' or ');
  if (schema.type === 'array') return `list of ${typeOf(schema.items ?? {})}`;
  return schema.type ?? code(JSON.stringify(schema.const));
}

/** Objects with fewer fields are easier to read again than to look up. */
const SHARED_FIELDS_MIN = 4;

/** Returns where the page has listed the fields of an object before. If it has not, notes this place in `listed`. */
function listedAt(
  { properties = {} }: JsonSchema,
  method: string,
  path: string,
  listed: Map<string, string>,
): string | undefined {
  if (Object.keys(properties).length < SHARED_FIELDS_MIN) return undefined;
  const fields = JSON.stringify(properties);
  const earlier = listed.get(fields);
  if (!earlier) listed.set(fields, `${path && `${code(path)} in `}[${method}](#${anchorOf(method)})`);
  return earlier;
}

/** All fields of a result, also those inside of lists and objects, such as `pops[].name`. */
function fieldsOf(schema: JsonSchema, method: string, listed: Map<string, string>, prefix = ''): Cells[] {
  return Object.entries(schema.properties ?? {}).flatMap(([name, field]) => {
    const path = `${prefix}${name}`;
    const inner = field.anyOf?.find(({ properties, items }) => properties ?? items) ?? field;
    const [object, below] = inner.items ? [inner.items, `${path}[]`] : [inner, path];
    const same = listedAt(object, method, below, listed);
    const rows = same
      ? [[code(`${below}.*`), '', `The fields of ${same}`]]
      : fieldsOf(object, method, listed, `${below}.`);
    return [[code(path), typeOf(field), field.description ?? ''], ...rows];
  });
}

function metricsPage(): string {
  const rows = Object.entries(METRICS).map(([name, { kind, labels, help }]) => [
    code(`presage_${name}`),
    kind,
    labels.map(code).join(', '),
    help,
  ]);
  return page(METRICS_INTRO, table(['metric', 'type', 'labels', 'meaning'], rows));
}

function limitsPage(): string {
  const rows = Object.entries(LIMITS).map(([name, { value, help }]) => [code(name), value, help]);
  const count = (number: number) => number.toLocaleString('en');
  const ofSites = [
    ['sites', count(SITES_MAX)],
    ['`hosts` of a site', count(HOSTS_MAX)],
    ['rules of a site', `${count(RULES_MAX)}, with ${RULES_LENGTH_MAX >> 20} MiB of text`],
    ['entries of a condition, such as `from`', count(CONDITION_ENTRIES_MAX)],
    ['`networks` of a charter', count(NETWORKS_MAX)],
    ['all sites together, where equal lists of rules count once', `${CHARTER_BYTES >> 20} MiB`],
  ];
  return page(
    LIMITS_INTRO,
    table(['limit', 'maximum', 'meaning'], rows),
    '## Sites\n\nA charter or configuration file beyond these limits is refused, and the error names the limit.',
    table(['what', 'maximum'], ofSites),
    POPS_LIMITS,
  );
}

const errorsPage = (): string =>
  page(
    ERRORS_INTRO,
    ...Object.entries(ERRORS).map(
      ([name, [meaning, remedy]]) => `## ${name}\n\n${meaning}\n\n**Remedy:** ${remedy}`,
    ),
  );

const problemsPage = (): string =>
  page(
    PROBLEMS_INTRO,
    table(
      ['code', 'meaning', 'subject', 'status', 'not ready'],
      Object.entries(PROBLEMS).map(([name, { meaning, subject = '', isUnlisted, unready = '' }]) => [
        code(name),
        meaning,
        subject,
        isUnlisted ? 'no' : 'yes',
        unready,
      ]),
    ),
  );

/** Creates all reference pages, by path in the repository. */
export const referencePages = async (): Promise<Readonly<Record<string, string>>> => ({
  'docs/reference/commands.md': await commandsPage(),
  'docs/reference/site-keys.md': siteKeysPage(),
  'docs/reference/configuration.md': configurationPage(),
  'docs/reference/rpc.md': rpcPage(),
  'docs/reference/metrics.md': metricsPage(),
  'docs/reference/limits.md': limitsPage(),
  'docs/reference/errors.md': errorsPage(),
  'docs/reference/problems.md': problemsPage(),
  'docs/project/protocols.md': await protocolsPage(),
  ...frontExamples(),
});

if (import.meta.main) {
  const root = resolve(import.meta.dirname, '../..');
  for (const [path, text] of Object.entries(await referencePages())) writeFileSync(join(root, path), text);
}
