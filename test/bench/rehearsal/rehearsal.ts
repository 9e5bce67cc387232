import { writeFileSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { RunResult } from '../../../node/cli/apply/run.ts';
import { startPebble } from '../../acme/pebble.ts';
import { startResolver } from '../../acme/resolver.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { scratch, until } from '../../e2e/daemon.ts';
import { presage } from '../../support/command.ts';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { BAD, GOOD, mistakesIn } from './changes.ts';
import { CHARTER, RARE, startOrigins, USUAL, ZONES } from './shop.ts';
import { visit } from './visitors.ts';

export const USAGE = "unshare -rn sh -c 'ip link set lo up && npm run bench -- rehearsal bad|good|sweep'";
export const FLAGS = { only: 'Regular expression for the names of the changes [all]' };

/** Starts three PoPs with DNS and automatic certificates. */
async function startWorld(cleanups: (() => unknown)[]) {
  const directory = scratch((remove) => cleanups.push(remove));
  const [origins, resolver] = [await startOrigins(), await startResolver()];
  const pebble = await startPebble(directory, { dns: resolver.address, httpPort: 80 });
  cleanups.push(origins.close, resolver.close, pebble.stop);
  for (const host of Object.keys(ZONES)) resolver.hosts.set(host, '127.0.0.1');
  Object.assign(process.env, {
    NODE_EXTRA_CA_CERTS: pebble.listenerCertificate,
    PRESAGE_DNS_RESOLVER: resolver.address,
  });
  const charter = CHARTER + pebble.toml;
  const addresses = ['127.0.0.1', '127.0.0.2', '127.0.0.3'];
  const { pops, meshed } = await startCluster(directory, 3, {
    origin: '',
    charter: () => charter,
    addresses,
    flags: (at) => ['--http', `http://${addresses[at]}:80`, '--http', `https://${addresses[at]}:443`],
  });
  cleanups.push(() => Promise.all(pops.map((pop) => pop.stop('SIGKILL'))));
  await meshed();
  const browse = async (visits = USUAL) => {
    const seen: string[] = [];
    for (const one of visits)
      seen.push(
        `${one.url}: ${[...new Set(await Promise.all(pops.map((pop) => visit(pop, pebble.root, one))))]}`,
      );
    return seen;
  };
  const certified = () =>
    until('the certificate is everywhere', async () =>
      /^[^,]*HSTS$/.test(`${await browse([{ url: 'https://example.test/' }])}`),
    );
  await certified();
  for (let round = 0; round < 3; round += 1) await browse();
  const file = join(directory, 'next.toml');
  return {
    charter,
    pops,
    browse,
    certified,
    async isValid(toml: string) {
      writeFileSync(file, toml);
      return (await presage(['rules', file])).code === 0;
    },
    async apply(
      toml: string,
      ...flags: string[]
    ): Promise<Partial<RunResult> & { code: number; err: string }> {
      writeFileSync(file, toml);
      const { code, out, err } = await presage([
        'apply',
        file,
        '--dir',
        directory,
        '--via',
        pops[0]!.ready.p2p!,
        '--json',
        ...flags,
      ]);
      return { ...JSON.parse(out || '{}'), code, err };
    },
    /** Returns what all visitors get, from an empty cache and then from a warm one. */
    async observe() {
      await pops[0]!.rpc('purge', { tag: 'all', wait: true }).catch(() => undefined);
      return browse([...USUAL, ...RARE, ...USUAL, ...RARE]);
    },
  };
}

type World = Awaited<ReturnType<typeof startWorld>>;
type Changes = readonly (readonly [name: string, toml: string])[];

const harmIn = (seen: readonly string[], right: readonly string[]) =>
  seen.find((one, at) => one !== right[at]);

/** Judges all changes first, so that the PoPs do not know the rare visitors. Then forces each, to see its harm. */
async function judge(world: World, all: Changes, showsStatus: boolean) {
  const judged = [];
  for (const [name, toml] of all) {
    const result = (await world.isValid(toml)) ? await world.apply(toml, '--dry-run') : undefined;
    if (result?.risks) judged.push({ name, toml, risk: result.risks[0] });
    else if (result) console.log(`invalid: ${name}: ${result.err.split('\n')[0]}`);
  }
  const right = await world.observe();
  const counts = {
    changes: all.length,
    valid: judged.length,
    harmful: 0,
    letThrough: 0,
    refusedWithoutHarm: 0,
  };
  for (const { name, toml, risk } of judged) {
    const { code, err } = await world.apply(toml, '--force', '--now');
    if (code !== 0) throw new Error(`${name}: exit ${code}: ${err}`);
    const harm = harmIn(await world.observe(), right);
    if (harm) counts.harmful += 1;
    if (harm && !risk) counts.letThrough += 1;
    if (risk && !harm) counts.refusedWithoutHarm += 1;
    console.log(
      `${harm ? 'harmful' : 'harmless'}, ${risk ? 'refused' : 'passed'}: ${name}\n  ${[harm, risk].filter(Boolean).join('\n  ')}`.trim(),
    );
    if (showsStatus) {
      await sleep(2_000);
      console.log(
        `  status: ${(await presage(['status', '--data-dir', world.pops[0]!.dataDir])).out.split('\n')[0]}`,
      );
    }
    // These may cost the certificate.
    if (!showsStatus && !/^acme|^sites(?:\.shop)? |shop\.(?:id|hosts|allow|certificate)/.test(name)) continue;
    await world.apply(world.charter, '--force', '--now');
    await world.certified();
    if (showsStatus) await world.observe();
  }
  return counts;
}

async function applyGood(world: World) {
  const right = await world.observe();
  const counts = { applied: 0, harmful: 0, canaries: 0, longestSeconds: 0 };
  let toml = world.charter;
  for (const [name, [from, to]] of Object.entries(GOOD)) {
    const next = toml.replace(from, () => to);
    const startedAt = performance.now();
    let seconds = 0;
    const applying = world.apply(next).finally(() => {
      seconds = (performance.now() - startedAt) / 1000;
    });
    while (seconds === 0) await Promise.all([world.browse(), sleep(1_000)]);
    const { outcome, risks = [], warnings = [], trial, err } = await applying;
    const harm = harmIn(await world.observe(), right);
    console.log(
      `${outcome} in ${seconds.toFixed(1)} s: ${name}`,
      ...risks,
      ...warnings,
      ...(trial?.reasons ?? []),
      harm ?? err,
    );
    if (outcome === 'applied') [toml, counts.applied] = [next, counts.applied + 1];
    if (harm) counts.harmful += 1;
    if (trial) counts.canaries += 1;
    counts.longestSeconds = Math.max(counts.longestSeconds, seconds);
  }
  return counts;
}

/** Compares the verdicts of `presage apply` with what visitors get from three real PoPs. */
export async function run({ cases: [chosen = 'bad'], flags }: BenchOptions): Promise<BenchResult> {
  if (String(Object.keys(networkInterfaces())) !== 'lo')
    throw new Error(`A mistyped address must lead nowhere: ${USAGE}`);
  const cleanups: (() => unknown)[] = [];
  try {
    const world = await startWorld(cleanups);
    const bad = Object.entries(BAD).map(([name, edit]) => [name, world.charter.replace(...edit)] as const);
    const changes = (chosen === 'sweep' ? [...mistakesIn(world.charter)] : bad).filter(([name]) =>
      name.match(String(flags.only ?? '')),
    );
    const counts = await (chosen === 'good' ? applyGood(world) : judge(world, changes, chosen === 'bad'));
    console.log(counts);
    const [ours, peer] =
      'applied' in counts
        ? [counts.applied, Object.keys(GOOD).length]
        : [counts.harmful - counts.letThrough, counts.harmful];
    return {
      name: 'rehearsal',
      unit: 'right verdicts',
      ours,
      peer,
      ratio: ours / peer,
      runs: [],
      rows: [counts],
    };
  } finally {
    for (const cleanup of cleanups.reverse()) await cleanup();
  }
}
