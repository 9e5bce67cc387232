import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join, normalize, resolve } from 'node:path';
import { describe, expect, it } from 'vitest';

/** All source folders. A file may import only from its own folder and from those above it, types included. */
const FOLDERS = [
  'protocol/core',
  'protocol/core/math',
  'protocol/core/wire',
  'protocol/core/ports',
  'protocol/core/legacy',
  'protocol/cluster/membership',
  'protocol/cluster/charter',
  'protocol/cluster/joining',
  'protocol/sites',
  'protocol/demand',
  'protocol/placement',
  'protocol/placement/sequences',
  'protocol/consensus/agreement',
  'protocol/consensus/decision',
  'protocol/purge/notices',
  'protocol/purge/invalidation',
  'protocol/replication/provenance',
  'protocol/replication/catalogue',
  'protocol/replication',
  'protocol/replication/preload',
  'protocol/routing',
  'protocol/certificates',
  'protocol/admin/advice',
  'protocol/admin/monitoring',
  'protocol/admin/checks',
  'protocol/admin/canary',
  'protocol/admin/rehearsal',
  'protocol/admin/operator',
  'forecasting/models',
  'forecasting/series',
  'forecasting/demand',
  'forecasting/signals',
  'forecasting/cold-start',
  'forecasting/training',
  'forecasting/planner',
  'actors/kernel',
  'actors/services/storage',
  'actors/services/names',
  'actors/services/indexes',
  'actors/services/preload',
  'actors/services/certificates',
  'actors/summaries',
  'actors/forecasts',
  'actors/consensus',
  'actors/replication',
  'actors/replication/warming',
  'actors/invalidation',
  'actors/steering',
  'actors/supervision',
  'node/config',
  'node/platform',
  'node/forecasting',
  'node/cluster',
  'node/storage/disks',
  'node/storage/blobs/hashing',
  'node/storage/blobs',
  'node/storage/segments',
  'node/storage/leveldb',
  'node/storage',
  'node/p2p/network',
  'node/p2p/replication',
  'node/p2p/joining',
  'node/p2p/operator',
  'node/ingest/logs/formats',
  'node/ingest/logs',
  'node/ingest/signals',
  'node/http/tls',
  'node/http/tls/acme',
  'node/http/semantics',
  'node/http/formats',
  'node/http/messages',
  'node/http/http1',
  'node/http/http2',
  'node/http/listeners',
  'node/http/origins/http1',
  'node/http/origins',
  'node/http/admission',
  'node/http/cache',
  'node/http/delivery',
  'node/http/proxy',
  'node/http/fills',
  'node/http/misses',
  'node/http/checks',
  'node/http/cluster/parents',
  'node/http/cluster',
  'node/http/prefetch',
  'node/http/watching',
  'node/http/tap',
  'node/http',
  'node/http/threads',
  'node/http/transfer',
  'node/http/front/kinds',
  'node/http/front',
  'node/http/preload',
  'node/dns/records',
  'node/dns/zones',
  'node/dns/answers',
  'node/dns/server',
  'node/admin/telemetry',
  'node/admin/rehearsal',
  'node/admin/canary',
  'node/admin/rpc/results',
  'node/admin/rpc/methods',
  'node/admin/dashboard',
  'node/admin/dashboard/browser',
  'node/admin/rpc',
  'node/admin/purge-api',
  'node/admin/monitor',
  'node/daemon/migrations',
  'node/daemon',
  'node/client',
  'node/cli/apply',
  'node/cli/doctor',
  'node/cli/service',
  'node/cli/simulation',
  'node/cli/demo/load',
  'node/cli/demo/cluster',
  'node/cli/demo/drills',
  'node/cli/demo/report',
  'node/cli/demo',
  'node/cli',
  'node',
];

/** Returns the entry of `FOLDERS` for a file. Fills cut slices and slices start fills, so the two are one layer. */
const folderOf = (path: string): string => dirname(path).replace(/(?<=\/fills)\/slices$/, '');

/** Folders above this one in `FOLDERS` are pure: no socket, disk, clock, timer or unseeded randomness. */
const FIRST_IMPURE = 'actors/kernel';

/** Impure folders that take the time from `Clock`, so that the simulator can run them. */
const TIMED_BY_CLOCK = [
  'actors/',
  'node/p2p/replication/',
  'node/http/semantics/',
  'node/http/proxy/',
  'node/http/fills/',
  'node/http/misses/',
  'node/http/checks/',
  'node/http/cluster/',
  'node/http/prefetch/',
  'node/http/preload/',
  'node/admin/rehearsal/',
];

const IMPURE_MODULES =
  /^(libp2p|@libp2p\/|@chainsafe\/|level$|classic-level|undici|pino|prom-client|node:(fs|net|dgram|http|http2|tls|dns|child_process|timers|worker_threads|os|process))/;
const IMPURE_CALLS =
  /Date\.now\(|Math\.random\(|setTimeout\(|setInterval\(|setImmediate\(|performance\.now\(|new Date\(\)|AbortSignal\.timeout\(/;

const root = resolve(import.meta.dirname, '../../..');

interface Source {
  readonly path: string;
  readonly code: string;
  readonly imports: readonly string[];
}

function readSource(path: string): Source {
  const code = readFileSync(join(root, path), 'utf8');
  const imports = [...code.matchAll(/(?:from|import\()\s*'([^']+)'/g)].map((match) => match[1] ?? '');
  return {
    path,
    code,
    imports: imports.map((name) => (name.startsWith('.') ? normalize(join(dirname(path), name)) : name)),
  };
}

const sources = ['protocol', 'forecasting', 'actors', 'node']
  .flatMap((top) =>
    readdirSync(join(root, top), { recursive: true, encoding: 'utf8' }).map((name) => join(top, name)),
  )
  .filter((name) => name.endsWith('.ts') && !name.endsWith('.d.ts'))
  .map(readSource);
const paths = new Set(sources.map(({ path }) => path));
const ownImports = ({ imports }: Source): string[] => imports.filter((name) => paths.has(name));

/** Returns the first import cycle that is reachable from `path`, if any. Adds finished files to `done`. */
function findCircle(path: string, trail: readonly string[], done: Set<string>): string[] | undefined {
  if (trail.includes(path)) return [...trail.slice(trail.indexOf(path)), path];
  if (done.has(path)) return undefined;
  for (const next of importsByPath.get(path) ?? []) {
    const circle = findCircle(next, [...trail, path], done);
    if (circle) return circle;
  }
  done.add(path);
  return undefined;
}
const importsByPath = new Map(sources.map((source) => [source.path, ownImports(source)]));

describe('Source folders', () => {
  it('are all listed in FOLDERS', () => {
    const folders = new Set(sources.map(({ path }) => folderOf(path)));
    expect([...folders].filter((folder) => !FOLDERS.includes(folder))).toEqual([]);
    expect(FOLDERS.filter((folder) => !folders.has(folder))).toEqual([]);
  });

  it('import only folders above them in FOLDERS', () => {
    const wrong = sources.flatMap((source) =>
      ownImports(source)
        .filter((target) => FOLDERS.indexOf(folderOf(target)) > FOLDERS.indexOf(folderOf(source.path)))
        .map((target) => `${source.path} → ${target}`),
    );
    expect(wrong).toEqual([]);
  });

  it('never import tests', () => {
    const wrong = sources.filter(({ imports }) => imports.some((name) => name.startsWith('test/')));
    expect(wrong.map(({ path }) => path)).toEqual([]);
  });

  it('contain no circular imports between files', () => {
    const done = new Set<string>();
    const circles = sources.flatMap(({ path }) => findCircle(path, [], done)?.join(' → ') ?? []);
    expect(circles).toEqual([]);
  });
});

describe('Pure folders', () => {
  const isPure = ({ path }: Source) => FOLDERS.indexOf(dirname(path)) < FOLDERS.indexOf(FIRST_IMPURE);

  it('import no module that reaches the outside world', () => {
    const wrong = sources
      .filter((source) => isPure(source) || source.path.startsWith('actors/'))
      .flatMap(({ path, imports }) =>
        imports.filter((name) => IMPURE_MODULES.test(name)).map((name) => `${path} → ${name}`),
      );
    expect(wrong).toEqual([]);
  });

  it('use no clock, timer or unseeded randomness, and neither do folders that the simulator runs', () => {
    const isTimedByClock = ({ path }: Source) => TIMED_BY_CLOCK.some((folder) => path.startsWith(folder));
    const wrong = sources.filter(
      (source) => (isPure(source) || isTimedByClock(source)) && IMPURE_CALLS.test(source.code),
    );
    expect(wrong.map(({ path }) => path)).toEqual([]);
  });
});

describe('Whether a PoP may have a site', () => {
  /** These judge the names in a plan, a provenance, a certificate or a release, which need not be of running PoPs. */
  const BY_NAME = [
    'protocol/certificates/certificate.ts',
    'protocol/cluster/charter/charter.ts',
    'protocol/placement/targets.ts',
    'protocol/replication/provenance/trust.ts',
    'protocol/replication/preload/preload.ts',
  ];

  it('is answered by Audience', () => {
    const judges = sources.filter(({ code }) => /\bsiteAllows\b/.test(code)).map(({ path }) => path);
    expect(judges.sort()).toEqual([...BY_NAME, 'protocol/sites/audience.ts'].sort());
  });
});
