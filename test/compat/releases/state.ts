import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Daemon, type HttpResponse, http, until } from '../../e2e/daemon.ts';
import { type Features, featuresToml, hasFeatures, RULED, writeFeatures, ZONE } from './features.ts';
import { jsonOf, type Program } from './program.ts';

/** Lets a release write keys, documents and data directories, and notes what they must contain. */

export const MEMBERS = ['fra1', 'nyc1'] as const;
export const POPS = [...MEMBERS, 'standalone'] as const;
export type PopName = (typeof POPS)[number];

export interface Request {
  readonly url: string;
  readonly headers?: Readonly<Record<string, string>>;
}

export interface PopState {
  readonly id: string;
  readonly height: number;
  /** Number of resources with a demand history. */
  readonly series: number;
  /** Requests that were hits. */
  readonly stored: readonly Request[];
  /** Requests that were hits before a purge. */
  readonly purged: readonly Request[];
}

/** The content of `state.json`. Optional fields are missing if the release lacks the feature. */
export interface State {
  /** When the last daemon had stopped, Unix ms. */
  readonly recordedAt: number;
  /** First of the ports that the charter and the peer records name. */
  readonly port: number;
  /** Output of `keys show` by file name. */
  readonly documents: Readonly<Record<string, object>>;
  /** Requests for private sites, with a signed URL or a token. */
  readonly signed: readonly Request[];
  readonly pops: Readonly<Record<PopName, PopState>>;
  readonly announced: string;
  readonly textRecord: { readonly name: string; readonly value: string };
  readonly invitation?: string | undefined;
  readonly purgeToken?: string | undefined;
  readonly drainReason?: string | undefined;
  /** Targets that the method `purges` lists. */
  readonly purgeLog?: readonly string[] | undefined;
  readonly features?: Features | undefined;
}

export interface Status {
  readonly pop: string;
  readonly mode: string;
  readonly demand: { readonly series: number };
  readonly agreement: { readonly height: number; readonly included: number; readonly diverged: boolean };
  readonly drain?: { readonly reason: string } | null;
  readonly errors: readonly { readonly code: string }[];
}

const WWW = 'http://www.example.net';
const FOREVER = ['--expires', '2126-01-01T00:00:00Z'];
export const DOCUMENTS = [
  'cluster.pem',
  'charter.pem',
  'founders.pem',
  'revocations.pem',
  'fra1.pem',
  'fra1.key',
];

/** Parameters of each purge, by the path that it covers. */
const PURGES = {
  '/by-url': { url: `${WWW}/by-url` },
  '/by-tag': { tag: 'by-tag' },
  '/by-prefix/file': { prefix: `${WWW}/by-prefix/` },
  '/softly': { url: `${WWW}/softly`, soft: true },
};

const charterOf = (port: number): string => {
  const site = (id: string, more: string) =>
    `[[sites]]\nid = "${id}"\nhosts = ["${id}.example.net"]\norigin = "http://127.0.0.1:${port}"\n${more}\n`;
  return [
    'version = 1\nepoch = "2s"\nregions = ["eu", "us"]\ndistances = { eu = { us = 90 } }',
    'countries = { DE = "eu" }\nnetworks = [{ cidr = "192.0.2.0/24", region = "us" }]\n',
    site('www', `zone = "${ZONE}"\nnormalise = { dropParameters = ["utm_*"], sortParameters = true }`),
    site('vip', 'private = true'),
    site('club', 'private = true\nallow = ["fra1"]'),
    site('app', `private = true\naccessKeys = [{ id = "k", secret = "${'5e'.repeat(32)}" }]`),
  ].join('\n');
};

/** Creates a cluster in `directory`. Returns the JSON of each command. */
export async function createOperator(
  program: Program,
  directory: string,
  port: number,
): Promise<Record<string, unknown>> {
  const printed: Record<string, unknown> = {};
  const keys = async (command: string, ...args: string[]) => {
    printed[`keys ${command}`] = await jsonOf(program, ['keys', command, ...args, '--dir', directory]);
  };
  const pop = (name: string, region: string) =>
    keys('pop', '--name', name, '--region', region, '--address', '127.0.0.1', '--days', '36500');
  await keys('cluster', '--name', 'example');
  const features = (await hasFeatures(program)) ? featuresToml(port) : '';
  writeFileSync(join(directory, 'charter.toml'), charterOf(port) + features);
  // Only with a PoP does the charter get a warning, whose type belongs to the surface.
  await pop('fra1', 'eu');
  await keys('charter', join(directory, 'charter.toml'));
  await pop('nyc1', 'us');
  await keys('founders');
  await pop('lost1', 'eu');
  await keys('revoke', join(directory, 'lost1.pem'), '--reason', 'stolen');
  await keys('zone', ZONE);
  for (const file of DOCUMENTS)
    printed[`keys show ${file}`] = await jsonOf(program, [
      'keys',
      'show',
      join(directory, file),
      '--dir',
      directory,
    ]);
  return printed;
}

/** Flags of `start` for a PoP whose files are in `directory`. `help` is that of `start`. */
export function flagsOf(name: PopName, directory: string, port: number, help: string): string[] {
  const known = (flag: string, value: string) => (help.includes(`${flag} `) ? [flag, value] : []);
  const local = '127.0.0.1:0';
  const common = [
    ...['--http', local, '--dns', local, '--rpc', local],
    ...known('--purge-listen', local),
    ...known('--http-threads', '1'),
  ];
  if (name === 'standalone')
    return [...common, '--origin', `http://127.0.0.1:${port}`, '--epoch-length', '2s'];
  const file = (base: string) => join(directory, 'operator', base);
  const p2p = (member: (typeof MEMBERS)[number]) => port + 1 + 2 * MEMBERS.indexOf(member);
  return [
    ...common,
    ...['--listen', `/ip4/127.0.0.1/tcp/${p2p(name)}`, '--bootstrap', `/ip4/127.0.0.1/tcp/${p2p('fra1')}`],
    ...known('--transfer', `127.0.0.1:${p2p(name) + 1}`),
    // An audit would find that the origin has changed, and remove the response.
    ...known('--cluster-audit', '0'),
    ...['--cluster-key', file(`${name}.key`), '--cluster-certificate', file(`${name}.pem`)],
    ...['charter', 'founders', 'revocations'].flatMap((kind) => [`--cluster-${kind}`, file(`${kind}.pem`)]),
  ];
}

export function get(pop: Daemon, { url, headers }: Request): Promise<HttpResponse> {
  const { host, pathname, search } = new URL(url);
  const address = pop.ready.http?.replace('http://', '');
  return http({ url: `http://${address}${pathname}${search}`, headers: { host, ...headers } });
}

/** Whether the last cache in `Cache-Status`, which is the PoP itself, had the response stored. */
export const isHit = ({ status, headers }: HttpResponse): boolean =>
  status === 200 && /; hit(?!.*storing)[^,]*$/.test(headers['cache-status'] ?? '');

/** Waits until all `pops` have taken part in a further decision. */
export async function decideTogether(pops: readonly Daemon[]): Promise<void> {
  const heights = await Promise.all(
    pops.map(async (pop) => (await pop.rpc<Status>('status')).agreement.height),
  );
  for (const pop of pops)
    await until(`${pop.ready.name} decides with its peers`, async () => {
      const { agreement } = await pop.rpc<Status>('status');
      return (
        agreement.height > Math.max(...heights) && agreement.included === pops.length && !agreement.diverged
      );
    });
}

export async function signRequests(program: Program, directory: string): Promise<Request[]> {
  const sign = (url: string, ...flags: string[]) =>
    jsonOf<{ url: string; token: string }>(program, ['sign', url, ...FOREVER, '--dir', directory, ...flags]);
  const requests: Request[] = [];
  for (const site of ['vip', 'club', 'app']) {
    const base = `http://${site}.example.net`;
    const { token } = await sign(`${base}/by-token`, '--token');
    requests.push(
      { url: (await sign(`${base}/caf%C3%A9?size=a%20b`)).url },
      {
        url: (await sign(`${base}/folder/${site === 'vip' ? 'large' : 'file'}`, '--prefix', '/folder/')).url,
      },
      { url: `${base}/by-token`, headers: { authorization: `Bearer ${token}` } },
    );
  }
  return requests;
}

/** Calls a method that older releases lack. */
async function callIfKnown<T>(pop: Daemon, method: string, params: object): Promise<T | undefined> {
  const { methods } = await pop.rpc<{ methods: { name: string }[] }>('rpc.discover');
  return methods.some(({ name }) => name === method) ? pop.rpc<T>(method, params) : undefined;
}

async function fill(pop: Daemon, more: readonly Request[]): Promise<Pick<PopState, 'stored' | 'purged'>> {
  const stored = [
    ...['/small', '/empty', '/large', '/sliced'].map((path) => ({ url: WWW + path })),
    ...['de', 'fr'].map((language) => ({ url: `${WWW}/varied`, headers: { 'accept-language': language } })),
    ...more,
  ];
  const purged = Object.keys(PURGES).map((path) => ({ url: WWW + path }));
  for (const request of [...stored, ...purged])
    await until(`${request.url} is stored`, async () => isHit(await get(pop, request)));
  return { stored, purged };
}

/** Stores every kind of record on running PoPs, and stops them. */
export async function writeRecords(
  pops: Readonly<Record<PopName, Daemon>>,
  signed: readonly Request[],
  withFeatures: boolean,
  beforeStop: (pop: Daemon) => Promise<void>,
): Promise<Omit<State, 'recordedAt' | 'port' | 'documents' | 'signed'>> {
  const { fra1, nyc1, standalone } = pops;
  await decideTogether([fra1, nyc1]);
  const features = withFeatures ? await writeFeatures(fra1, nyc1) : undefined;
  const filled = {
    fra1: await fill(fra1, [...signed, ...(withFeatures ? RULED : [])]),
    nyc1: await fill(nyc1, []),
    standalone: await fill(standalone, []),
  };
  const announced = `${WWW}/premiere`;
  await fra1.rpc('announce', { url: announced, at: Date.now() + 1_800_000, expect: 100_000 });
  await fra1.rpc('signal', { url: `${WWW}/small`, strength: 1 });
  const textRecord = { name: `_acme-challenge.${ZONE}`, value: 'proof' };
  await fra1.rpc('dns.set', { ...textRecord, ttlSeconds: 86_400, wait: true });
  const token = await callIfKnown<{ token: string }>(fra1, 'token.create', { name: 'cms', site: 'www' });
  // Forecasts are compared with demand, and traffic is archived, only after some epochs.
  for (let epoch = 0; epoch < 33; epoch += 1) {
    for (const pop of Object.values(pops)) await get(pop, { url: `${WWW}/small` });
    await decideTogether([fra1, nyc1]);
  }
  const stop = async (name: PopName): Promise<PopState> => {
    await beforeStop(pops[name]);
    const { pop: id, agreement, demand } = await pops[name].rpc<Status>('status');
    await pops[name].stop();
    return { id, height: agreement.height, series: demand.series, ...filled[name] };
  };
  // nyc1 misses the purges. Later, it can learn of them only from what fra1 has stored.
  const absent = await stop('nyc1');
  for (const params of Object.values(PURGES))
    for (const pop of [fra1, standalone]) await pop.rpc('purge', params);
  const log = await callIfKnown<{ purges: { target: string }[] }>(fra1, 'purges', {});
  const drain = await callIfKnown<Status>(standalone, 'drain', { reason: 'new disk', wait: false });
  return {
    pops: { fra1: await stop('fra1'), nyc1: absent, standalone: await stop('standalone') },
    announced,
    textRecord,
    features,
    purgeToken: token?.token,
    drainReason: drain?.drain?.reason,
    purgeLog: log?.purges.map(({ target }) => target),
  };
}
