import { hash, type KeyObject } from 'node:crypto';
import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { parse } from 'smol-toml';
import * as v from 'valibot';
import type { SampledRequest } from '../../../protocol/admin/canary/sample.ts';
import type { Rehearsal } from '../../../protocol/admin/rehearsal/report.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { attempt } from '../../../protocol/core/attempt.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { type Problem, problem } from '../../../protocol/core/problems.ts';
import type { ActiveCharter } from '../../cluster/charter.ts';
import { writePrivate } from '../../cluster/files.ts';
import { SITE_KEYS, standaloneCharter } from '../../cluster/standalone.ts';
import { type Explained, explainConfig } from '../../config/config.ts';
import { readToml } from '../../config/toml.ts';
import type { Canary } from './canary.ts';
import { type Difference, differencesOf } from './difference.ts';
import type { CharterHistory } from './history.ts';
import { type ChangePlan, NO_PREVIEW, planOf } from './plan.ts';

type Table = Explained['table'];

/** Exists from the start of a canary until the file is loaded. A restart must not load unconfirmed sites. */
const UNCONFIRMED_FILE = 'unconfirmed.json';
/** An earlier version of the file, for `presage rollback`. */
const RECALLED_FILE = 'recalled.toml';
const table = v.record(v.string(), v.unknown());
const UNCONFIRMED = v.pipe(v.string(), v.parseJson(), v.object({ written: table, inEffect: table }));

const isSame = (a: Table, b: Table): boolean => JSON.stringify(a) === JSON.stringify(b);

export interface SiteFileDeps extends Pick<World, 'log' | 'metrics'> {
  readonly charters: ActiveCharter;
  readonly canary: Canary;
  readonly charterHistory: CharterHistory;
  readonly privateKey: KeyObject;
  /** Name of this PoP. */
  readonly name: string;
  rehearse(next: Charter, fetches: boolean): Promise<Rehearsal>;
}

/** The sites in the configuration file of a standalone PoP, as SIGHUP and `presage apply` change them. */
export class SiteFile {
  readonly #explained: Explained;
  readonly #deps: SiteFileDeps;
  readonly #unconfirmed: string;
  /** The content of the file from which the sites are. */
  #inEffect: Table;
  #problems: readonly Problem[] = [];

  constructor(explained: Explained, deps: SiteFileDeps) {
    this.#explained = explained;
    this.#deps = deps;
    this.#inEffect = explained.table;
    this.#unconfirmed = join(explained.config.dataDir, UNCONFIRMED_FILE);
  }

  /** Why the sites are not those of the file. */
  get problems(): readonly Problem[] {
    return this.#problems;
  }

  /** The configuration whose sites are in effect. */
  get config(): Explained['config'] {
    return this.#explain(this.#inEffect).config;
  }

  /** Rolls back to the earlier sites, if the file is still as it was in an unconfirmed canary. */
  async restore(): Promise<void> {
    const saved = v.safeParse(UNCONFIRMED, await readFile(this.#unconfirmed, 'utf8').catch(() => ''));
    if (!saved.success) return;
    const { written, inEffect } = saved.output;
    if (!isSame(written, this.#inEffect) || isSame(written, inEffect)) return this.#forget();
    if (!this.#load(inEffect)) return;
    const what =
      'the sites of the configuration file were not confirmed after their canary, so the earlier ones are in effect';
    this.#deps.log.warn(what);
    this.#problems = [problem('CONFIGURATION_REFUSED', what, 'correct the file, and run `presage apply`')];
  }

  /** Loads the sites of the file. If it is wrong, all previous sites stay. */
  reload(): void {
    if (this.#load()) void this.#forget();
  }

  /** Throws `CONFIG_INVALID`. */
  async plan(
    content: Table,
    requests?: readonly SampledRequest[],
    fetches = true,
  ): Promise<ChangePlan & { file: string }> {
    const { charters, canary, name, rehearse } = this.#deps;
    const { file } = this.#explained;
    if (file === undefined) {
      const remedy = 'Start it with `presage start --config FILE`.';
      throw new PresageError('CONFIG_INVALID', 'the PoP runs without a configuration file', { remedy });
    }
    const [before, after] = [charters.current(), this.#charterOf(this.#explain(content))];
    const settings = this.#settingsChangedBy(content);
    const differences = [...settings, ...differencesOf(before, after)];
    const [preview, rehearsal] =
      differences.length > 0
        ? await Promise.all([canary.preview(after.sites, requests), rehearse(after, fetches)])
        : [NO_PREVIEW];
    const plan = planOf(before, after, differences, preview, rehearsal ? [{ name, rehearsal }] : []);
    const keys = settings.map(({ key }) => key).join(', ');
    if (keys)
      plan.warnings.push(
        `the rehearsal covers only sites. These keys change as with SIGHUP, or at a restart: ${keys}`,
      );
    return { ...plan, file };
  }

  /** Throws `CONFIG_INVALID` or `CHANGE_BUSY`. */
  async try(run: string, content: Table, durationMs: number): Promise<void> {
    const { canary } = this.#deps;
    const { sites } = this.#charterOf(this.#explain(content));
    canary.hold(run);
    const written = this.#written();
    if (written) await writePrivate(this.#unconfirmed, JSON.stringify({ written, inEffect: this.#inEffect }));
    await canary.try(run, sites, durationMs);
  }

  /** Loads the file, which must have this content by now. Throws `CHANGE_BUSY`. */
  async confirm(run: string, content: Table): Promise<void> {
    this.#deps.canary.checkHold(run);
    if (!isSame(this.#written() ?? {}, content))
      throw new PresageError('CHANGE_BUSY', `${this.#explained.file} has been changed meanwhile`);
    if (!this.#load(content)) throw new PresageError('CONFIG_INVALID', this.#problems[0]?.what);
    await this.#forget();
  }

  /** Adds the file to the history, if its sites are in effect. */
  record(): void {
    const { file } = this.#explained;
    const { charters, charterHistory, log } = this.#deps;
    try {
      const toml = file === undefined ? undefined : readToml(file);
      if (!toml || !isSame(toml.table, this.#inEffect)) return;
      const document = Buffer.from(toml.text);
      charterHistory.record(
        {
          charter: charters.current(),
          document,
          hash: hash('sha256', document),
          signer: 'configuration file',
          key: null,
        },
        (earlier) => this.#charterOf(this.#explain(parse(Buffer.from(earlier).toString()))),
      );
    } catch (error) {
      log.warn('the configuration file could not be added to the history', { error });
    }
  }

  /** Writes the version with this hash to the data directory, and returns its path. It may contain secrets. */
  async recall(digest: string): Promise<string> {
    const document = await this.#deps.charterHistory.documentOf(digest);
    if (!document) throw new PresageError('RPC_PARAMS', 'the PoP no longer has that version of its file');
    const path = join(this.#explained.config.dataDir, RECALLED_FILE);
    await writePrivate(path, Buffer.from(document).toString());
    return path;
  }

  #explain(content?: Table): Explained {
    return explainConfig({ ...this.#explained.sources, table: content });
  }

  /** Returns the content of the file, unless a start would refuse it. */
  #written(): Table | undefined {
    return attempt(() => this.#explain().table);
  }

  #charterOf({ config }: Explained): Charter {
    const { region, epoch } = this.#explained.config;
    return standaloneCharter({ ...config, region, epoch }, this.#deps.privateKey);
  }

  #settingsChangedBy(content: Table): Difference[] {
    const before = new Map(this.#explain(this.#inEffect).entries.map(({ key, value }) => [key, value]));
    return this.#explain(content)
      .entries.filter(({ key, value }) => !SITE_KEYS.includes(key) && before.get(key) !== value)
      .map(({ key, value }) => ({ where: '', key, from: before.get(key) ?? null, to: value }));
  }

  /** Serves the sites of `content`, by default of the file. Returns whether that has worked. */
  #load(content?: Table): boolean {
    const { charters, log, metrics } = this.#deps;
    const explained = this.#explained;
    try {
      const next = this.#explain(content);
      for (const warning of next.warnings) log.warn(warning);
      // Only a restart makes this PoP a member. Until then, it would have no site.
      if (next.config.cluster.charter !== undefined) return false;
      const charter = this.#charterOf(next);
      if (charters.replace(charter)) log.info('sites reloaded', { sites: charter.sites.map(({ id }) => id) });
      explained.entries = explained.entries.map(
        (entry, at) => (SITE_KEYS.includes(entry.key) && next.entries[at]) || entry,
      );
      this.#inEffect = next.table;
      this.#problems = [];
      this.record();
      return true;
    } catch (error) {
      const { code, message } = coded(error);
      metrics.count('errors_total', { code });
      log.error('sites could not be reloaded; keeping the previous ones', { error });
      const what = `the configuration was refused (${message.split('\n')[0]})`;
      this.#problems = [problem('CONFIGURATION_REFUSED', what, 'correct it, and send SIGHUP again')];
      return false;
    }
  }

  #forget(): Promise<void> {
    return rm(this.#unconfirmed, { force: true }).catch((error: unknown) =>
      this.#deps.log.warn(`${UNCONFIRMED_FILE} could not be removed`, { error }),
    );
  }
}
