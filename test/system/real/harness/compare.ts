import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../../../node/admin/rpc/methods/methods.ts';
import { startCluster, type TestCluster } from '../../../e2e/cluster.ts';
import { PRESAGE } from '../../../e2e/daemon.ts';
import { installed } from '../../../support/programs.ts';
import { Relay } from '../relay.ts';
import { httpPortOf, untilActivated } from '../site.ts';
import { Stage, writeFiles } from '../stage.ts';
import { Oracle } from './oracle.ts';
import type { Program } from './program.ts';
import { Run } from './run.ts';

/** Returns the keys of the site in each mode that a program has. The advice is known only after the default run. */
const modesOf = ({ preset, rules, isOperated }: Program): Record<string, string> => ({
  default: '',
  ...(preset && { preset: `preset = "${preset}"` }),
  ...(rules && { rules }),
  advised: '',
  ...(isOperated && { trial: '', killed: '' }),
});

/** A site for one run. Its host is a loopback address, so clients need no name server. */
interface Site {
  readonly id: string;
  readonly address: string;
  readonly origin: Relay;
  /** Its lines in the charter, beyond its id, host and origin. */
  toml: string;
}

interface Operator {
  readonly stage: Stage;
  readonly directory: string;
  /** The first version. */
  charter: string;
}

/** One cluster, with a site for each program and mode. */
class Sites {
  readonly #cluster: TestCluster;
  readonly #sites: ReadonlyMap<string, Site>;
  readonly #operator: Operator;
  #version = 1;

  private constructor(cluster: TestCluster, sites: ReadonlyMap<string, Site>, operator: Operator) {
    this.#operator = operator;
    this.#cluster = cluster;
    this.#sites = sites;
  }

  static async start(stage: Stage, programs: readonly Program[]): Promise<Sites> {
    const sites = new Map<string, Site>();
    for (const program of programs)
      for (const [mode, toml] of Object.entries(modesOf(program))) {
        const number = sites.size + 1;
        sites.set(`${program.name} ${mode}`, {
          id: `${mode}${number}`,
          address: `127.2.${number}.1`,
          origin: await Relay.start(stage, { port: 0 }),
          toml,
        });
      }
    const operator = { stage, directory: stage.folder('cluster'), charter: '' };
    const cluster = await startCluster(operator.directory, 3, {
      origin: '',
      epoch: '2s',
      charter: (text) => {
        operator.charter = withSites(text, sites.values());
        return operator.charter;
      },
    });
    stage.defer(() => Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL'))));
    await cluster.meshed();
    return new Sites(cluster, sites, operator);
  }

  of({ name }: Program, mode: string): Site {
    const site = this.#sites.get(`${name} ${mode}`);
    if (!site) throw new Error(`${name} has no ${mode} site`);
    return site;
  }

  /** Returns what any PoP proposes for a site, as an operator would paste it. */
  async advice({ id }: Site, form: 'toml' | 'trialToml' = 'toml'): Promise<string> {
    const results = await Promise.all(
      this.#cluster.pops.map((pop) => pop.rpc<Result<'advise'>>('advise', { site: id })),
    );
    const proposals = results.flatMap(({ sites }) => sites.flatMap((site) => site.proposals));
    const parts = [
      ...new Set(
        proposals.map(({ toml }) => (form === 'toml' ? toml.replaceAll('\ntrial = true', '') : toml)),
      ),
    ];
    // A key of the site must precede its rules, and may occur only once.
    const keys = Map.groupBy(
      parts.filter((part) => !part.startsWith('[')),
      (part) => part.split(' ')[0],
    );
    return [
      ...[...keys.values()].map(([first]) => first),
      ...parts.filter((part) => part.startsWith('[')),
    ].join('\n');
  }

  async change(site: Site, toml: string): Promise<void> {
    site.toml = toml;
    await this.#cluster.updateCharter(0, (text) => withSites(text, this.#sites.values()));
    await untilActivated(this.#cluster.pops, ++this.#version);
  }

  /** Puts the present lines of all sites into effect with the operator's command. */
  async apply(): Promise<void> {
    const { stage, directory, charter } = this.#operator;
    writeFiles(directory, { 'next.toml': withSites(charter, this.#sites.values()) });
    const flags = ['--dir', directory, '--via', this.#cluster.pops[1]!.ready.p2p!, '--trial', '1s'];
    await stage.run(process.execPath, [PRESAGE, 'apply', 'next.toml', ...flags], { cwd: directory });
  }

  /** Kills the first PoP, which has fetched most, and moves its users to the second. It returns when the stage closes. */
  async #kill(stage: Stage, door: Relay): Promise<void> {
    const [lost, next] = this.#cluster.pops;
    if (!lost || lost.process.killed) return;
    await lost.stop('SIGKILL');
    for (const route of door.routes.values())
      if (route.port === httpPortOf(lost)) Object.assign(route, { port: httpPortOf(next) });
    door.cut();
    stage.defer(() => this.#cluster.restart(0).then(() => this.#cluster.meshed()));
  }

  async verdicts({ id }: Site): Promise<string[]> {
    const { trials } = await this.#cluster.pops[1]!.rpc<Result<'checks'>>('checks', { site: id });
    return trials.map(({ verdict }) => verdict);
  }

  /** Runs a scenario with a fresh origin: directly, or at a site and compared with the direct run. */
  async run(program: Program, built: unknown, through?: { site: Site; direct: Run }): Promise<Run> {
    const { pops } = this.#cluster;
    const living = () => pops.find(({ process }) => !process.killed);
    const stage = new Stage();
    try {
      const door = await Relay.start(stage, { port: 0 }, through?.site.address ?? '127.2.0.1');
      const origin = await program.start({ stage, url: door.url, built });
      let run: Run;
      if (through) {
        const { site, direct } = through;
        site.origin.route = { port: origin.port };
        run = new Run(stage, door, (pop) => httpPortOf(pops[pop]), {
          direct: direct.sights,
          oracle: new Oracle(door, site.origin, site.toml !== ''),
          origin: site.origin,
          hasPreset: site.toml.startsWith('preset'),
          check: async () => living()?.rpc('purge', { url: `${door.url}/nothing` }),
          purge: async () => living()?.rpc('purge', { all: true, site: site.id, soft: true, wait: true }),
          before: async (steps) => {
            if (site.id.startsWith('killed') && steps >= direct.sights.length / 2)
              await this.#kill(stage, door);
          },
        });
      } else run = new Run(stage, door, () => origin.port);
      await program.scenario(run, origin).catch((error: unknown) => {
        if (!through) throw error;
        run.faults.push(String(error));
      });
      await run.finish();
      const checks = through && (await living()?.rpc<Result<'checks'>>('checks', { site: through.site.id }));
      for (const { isProblem, what } of checks?.spotChecks.flatMap(({ findings }) => findings) ?? [])
        if (isProblem) run.faults.push(`spot checks say that responses ${what}`);
      return run;
    } finally {
      await stage.close();
    }
  }
}

function withSites(charter: string, sites: Iterable<Site>): string {
  const tables = [...sites].map(
    ({ id, address, origin, toml }) =>
      `[[sites]]\nid = "${id}"\nhosts = ["${address}"]\norigin = "${origin.url}"\n${toml}\n`,
  );
  return charter.slice(0, charter.indexOf('[[sites]]')) + tables.join('');
}

/** Declares a test for each program: its scenario must go the same way through a cluster as directly, in every mode. */
export function compare(all: readonly Program[]): void {
  // Operated programs come last: `Sites.change` does not know the versions that `presage apply` has used.
  const programs = all.toSorted((a, b) => Number(a.isOperated ?? false) - Number(b.isOperated ?? false));
  describe('Through three PoPs as directly', () => {
    const shared = new Stage();
    let starting: Promise<Sites>;
    beforeAll(() => {
      // The first program is built meanwhile.
      starting = Sites.start(shared, programs);
    });
    afterAll(() => starting.finally(() => shared.close()));

    for (const program of programs)
      it.runIf(installed(...program.needs))(program.name, { timeout: 900_000 }, async () => {
        const stage = new Stage();
        onTestFinished(() => stage.close());
        const [sites, built] = await Promise.all([starting, program.build?.(stage)]);
        const direct = await sites.run(program, built);
        const cells: string[] = [];
        const runIn = async (mode: string) => {
          const site = sites.of(program, mode);
          const { faults, repeated, novel } = await sites.run(program, built, { site, direct });
          expect
            .soft(faults.length, [`${mode} ${site.toml}`, ...faults.slice(0, 20), 'faults'].join('\n'))
            .toBe(0);
          expect
            .soft(
              repeated.origin,
              `${mode}: a second visit adds load (${repeated.background} in the background)`,
            )
            .toBeLessThanOrEqual(repeated.clients);
          cells.push(
            `${mode} ${repeated.origin}/${repeated.clients}, ${Math.round(repeated.bytes / 1000)} kB`,
          );
          if (novel.files > 0) cells.push(`hits for new files ${novel.hits}/${novel.files}`);
        };

        await runIn('default');
        const advice = await sites.advice(sites.of(program, 'default'));
        if (program.preset) expect.soft(advice).toContain(`preset = "${program.preset}"`);
        const isNew = !Object.values(modesOf(program)).includes(advice);
        const given = async () => {
          for (const [mode, toml] of Object.entries(modesOf(program))) if (toml) await runIn(mode);
        };
        const adopt = async () => {
          if (!program.isOperated) return isNew && sites.change(sites.of(program, 'advised'), advice);
          sites.of(program, 'trial').toml = await sites.advice(sites.of(program, 'default'), 'trialToml');
          sites.of(program, 'advised').toml = advice;
          sites.of(program, 'killed').toml = program.rules ?? advice;
          return sites.apply();
        };
        await Promise.all([given(), adopt()]);
        if (program.isOperated && advice) {
          await runIn('trial');
          cells.push(`verdicts: ${await sites.verdicts(sites.of(program, 'trial'))}`);
        }
        if (isNew) await runIn('advised');
        if (program.isOperated) await runIn('killed');
        cells.push(`advice: ${advice.replaceAll('\n', ' ').slice(0, 200) || 'none'}`);
        process.stdout.write(`origin/client requests | ${program.name} | ${cells.join(' | ')}\n`);
      });
  });
}
