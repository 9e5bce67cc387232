import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { JsonSchema } from '../../../node/admin/rpc/openrpc.ts';
import { type Daemon, http } from '../../e2e/daemon.ts';
import { jsonOf, type Program } from './program.ts';

/** The names that programs can rely on, each with its traits, such as the types of a field or the labels of a metric. */
export class Surface {
  readonly #traits = new Map<string, Set<string>>();

  /** Reads the lines of `toString`. */
  static parse(text: string): Surface {
    const surface = new Surface();
    for (const line of text.trim().split('\n')) {
      const [name = '', traits] = line.split(': ');
      surface.add(name, ...(traits?.split(' ') ?? []));
    }
    return surface;
  }

  add(name: string, ...traits: readonly string[]): void {
    this.#traits.set(name, new Set([...(this.#traits.get(name) ?? []), ...traits]));
  }

  toString(): string {
    const lines = [...this.#traits].map(([name, traits]) =>
      traits.size === 0 ? `${name}\n` : `${name}: ${[...traits].sort().join(' ')}\n`,
    );
    return lines.sort().join('');
  }

  /** Describes each change in `later` that can break a program written against this surface. */
  breaksIn(later: Surface): string[] {
    return [...this.#traits].flatMap(([name, traits]) => {
      const now = later.#traits.get(name);
      const changes = now ? changesOf(name, traits, now) : ['is gone'];
      return changes.map((change) => `${name} ${change}`);
    });
  }
}

/** The type in a trait such as `string` or `string=agreed`. */
const typeOf = (trait: string): string => trait.split('=')[0] ?? '';

/**
 * Output may get new values but no new types, and a method no new required parameter. All else must keep its traits.
 * A type stands for all of its values.
 */
function changesOf(name: string, before: ReadonlySet<string>, now: ReadonlySet<string>): string[] {
  if (/^(result|output) /.test(name)) {
    const types = new Set([...before].map(typeOf));
    const added = types.size === 0 ? [] : [...now].filter((trait) => !types.has(typeOf(trait)));
    return added.map((trait) => `can now be ${trait}`);
  }
  if (name.startsWith('method '))
    return [...now]
      .filter((parameter) => !before.has(parameter))
      .map((parameter) => `now needs ${parameter}`);
  return [...before]
    .filter((trait) => !now.has(trait) && !now.has(typeOf(trait)))
    .map((trait) => `lost ${trait}`);
}

/** Adds a command with its flags and variables, and all commands below it. */
async function addCommand(surface: Surface, program: Program, words: readonly string[]): Promise<void> {
  const { out } = await program.run(words.length === 0 ? ['help', '--all'] : [...words, '--help']);
  const command = ['presage', ...words].join(' ');
  surface.add(`command ${command}`);
  for (const [, short, long, value] of out.matchAll(/^ {2}(?:(-\w), )?(--[\w-]+)( <)?/gm))
    for (const flag of short ? [short, long] : [long])
      surface.add(`flag ${command} ${flag}`, value ? 'value' : 'switch');
  for (const [variable] of out.matchAll(/PRESAGE_\w+/g)) surface.add(`variable ${variable}`);
  for (const [section] of out.matchAll(/^Commands.*\n(?: .*\n)+/gm))
    for (const [, name = ''] of section.matchAll(/^ {2}(?!help )([a-z][\w-]*)/gm))
      await addCommand(surface, program, [...words, name]);
}

/** Adds the fields of a JSON value. A sample that is null says nothing about the type. */
function addSample(surface: Surface, name: string, value: unknown): void {
  surface.add(name, ...(value === null ? [] : [Array.isArray(value) ? 'array' : typeof value]));
  if (Array.isArray(value)) for (const item of value) addSample(surface, `${name}[]`, item);
  else if (typeof value === 'object' && value !== null)
    for (const [field, inner] of Object.entries(value)) addSample(surface, `${name}.${field}`, inner);
}

function accessLog(): string {
  const lines = Array.from({ length: 300 }, (_, n) => {
    const time = new Date(n * 1_000).toISOString().slice(14, 19);
    return `192.0.2.${n % 50} - - [01/Aug/2025:10:${time} +0000] "GET /${(n * n) % 23} HTTP/1.1" 200 5000\n`;
  });
  return lines.join('');
}

/** Adds all that needs no daemon. `printed` is the result of `createOperator` for the directory `operator`. */
export async function addCommands(
  surface: Surface,
  program: Program,
  operator: string,
  printed: Readonly<Record<string, unknown>>,
): Promise<void> {
  await addCommand(surface, program, []);
  const config = await jsonOf<{ values: { key: string }[] }>(program, ['config']);
  for (const { key } of config.values) surface.add(`key ${key}`);
  const log = join(operator, '../access.log');
  writeFileSync(log, accessLog());
  const series = { id: 'a', start: '2025-08-01T00:00:00Z', step: 3_600, values: [1, 2, 3, 4, 5, 6, 7, 8] };
  const sign = ['sign', 'http://vip.example.net/file', '--expires', '2h', '--dir', operator];
  const outputs = {
    ...printed,
    config,
    sign: await jsonOf(program, sign),
    'sign --token': await jsonOf(program, [...sign, '--token']),
    predict: await jsonOf(program, ['predict', '--horizon', '2'], `${JSON.stringify(series)}\n`),
    simulate: await jsonOf(program, ['simulate', '--log', log, '--pops', '2']),
  };
  for (const [command, value] of Object.entries(outputs)) addSample(surface, `output ${command} $`, value);
}

function addSchema(surface: Surface, name: string, schema: JsonSchema): void {
  const values = schema.enum ?? ('const' in schema ? [schema.const] : undefined);
  const types = schema.type ? [schema.type === 'integer' ? 'number' : schema.type] : [];
  surface.add(name, ...(values?.map((value) => `${typeof value}=${value}`) ?? types));
  for (const option of schema.anyOf ?? []) addSchema(surface, name, option);
  for (const [field, inner] of Object.entries(schema.properties ?? {})) {
    addSchema(surface, `${name}.${field}`, inner);
    if (!schema.required?.includes(field)) surface.add(`${name}.${field}`, 'absent');
  }
  if (schema.items) addSchema(surface, `${name}[]`, schema.items);
  if (typeof schema.additionalProperties === 'object')
    addSchema(surface, `${name}.*`, schema.additionalProperties);
}

interface OpenRpc {
  readonly methods: readonly {
    readonly name: string;
    readonly params: readonly {
      readonly name: string;
      readonly required: boolean;
      readonly schema: JsonSchema;
    }[];
    readonly result: { readonly schema: JsonSchema };
  }[];
  readonly components: { readonly errors: object };
}

async function addRpc(surface: Surface, pop: Daemon): Promise<void> {
  const { methods, components } = await pop.rpc<OpenRpc>('rpc.discover');
  for (const { name, params, result } of methods) {
    surface.add(`method ${name}`, ...params.filter(({ required }) => required).map((one) => one.name));
    for (const [position, parameter] of params.entries()) {
      surface.add(`position ${name}(${parameter.name})`, String(position));
      addSchema(surface, `parameter ${name}(${parameter.name})`, parameter.schema);
    }
    addSchema(surface, `result ${name}`, result.schema);
  }
  for (const code of Object.keys(components.errors)) surface.add(`error ${code}`);
}

async function addRoutes(surface: Surface, pop: Daemon): Promise<void> {
  const token = readFileSync(join(pop.dataDir, 'rpc.token'), 'utf8').trim();
  for (const path of ['/', '/healthz', '/readyz', '/metrics', '/events']) {
    const response = await fetch(`${pop.ready.rpc}${path}`, {
      headers: { authorization: `Bearer ${token}` },
    });
    const [type = ''] = response.headers.get('content-type')?.split(';') ?? [];
    surface.add(`route GET ${path}`, String(response.status), type);
    if (type === 'application/json') addSample(surface, `output GET ${path} $`, await response.json());
    else await response.body?.cancel();
  }
}

/** Adds RPC, routes, exit codes and the ready line of a healthy PoP. */
export async function addDaemon(surface: Surface, program: Program, pop: Daemon): Promise<void> {
  await addRpc(surface, pop);
  await addRoutes(surface, pop);
  for (const field of Object.keys(pop.ready)) surface.add(`ready ${field}`);
  const exit = async (name: string, args: readonly string[], dataDir = pop.dataDir) =>
    surface.add(`exit ${name}`, String((await program.run([...args, '--data-dir', dataDir])).code));
  for (const args of [['status'], ['status', '--unknown'], ['purge'], ['purge', '--tag', 'none', '--wait']])
    await exit(args.join(' '), args);
  await exit('status without a daemon', ['status'], join(pop.dataDir, 'none'));
}

/** Adds the metrics of a PoP. The labels of Node's own metrics depend on its version and on chance. */
export async function addMetrics(surface: Surface, pop: Daemon): Promise<void> {
  const { text } = await http({ socketPath: join(pop.dataDir, 'rpc.sock'), path: '/metrics' });
  for (const [, name = '', type = ''] of text.matchAll(/^# TYPE (\S+) (\S+)/gm)) {
    const [, labels = ''] = new RegExp(`^${name}(?:_count)?\\{(.*)\\}`, 'm').exec(text) ?? [];
    const names = name.includes('_nodejs_') ? [] : [...labels.matchAll(/(?:^|,)(\w+)="/g)];
    surface.add(`metric ${name}`, type, ...names.map(([, label]) => `{${label}}`));
  }
}

/** Adds the fields of all events of a PoP until it stops. */
export async function addEvents(surface: Surface, pop: Daemon): Promise<void> {
  const socketPath = join(pop.dataDir, 'rpc.sock');
  const { text } = await http({ socketPath, path: '/events', headers: { 'last-event-id': '0' } });
  for (const [, type, data = ''] of text.matchAll(/^event: (.*)\ndata: (.*)$/gm))
    for (const field of Object.keys(JSON.parse(data)))
      if (field !== 'at') surface.add(`event ${type}.${field}`);
}

/** Adds the metrics and events that the sources name. A PoP shows many of them only when something happens. */
export function addDeclared(surface: Surface, { root }: Program): void {
  const read = (path: string) => readFileSync(join(root, path), 'utf8');
  const metricsPage = read('docs/reference/metrics.md');
  for (const [, name, type = '', labels = ''] of metricsPage.matchAll(/^\| `(\w+)` \| (\w+) \|(.*?)\|/gm))
    surface.add(`metric ${name}`, type, ...[...labels.matchAll(/\w+/g)].map(([label]) => `{${label}}`));
  const events =
    /^export interface EventData \{$(.*?)^\}/ms.exec(read('protocol/core/ports/events.ts'))?.[1] ?? '';
  for (const declaration of events.split(/^ {2}readonly /m).slice(1)) {
    const type = /[\w-]+/.exec(declaration)?.[0];
    for (const [, field] of declaration.matchAll(/readonly (\w+):/g)) surface.add(`event ${type}.${field}`);
  }
}
