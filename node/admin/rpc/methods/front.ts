import * as v from 'valibot';
import { PresageError } from '../../../../protocol/core/errors.ts';
import { FRONT_KINDS } from '../../../../protocol/purge/invalidation/fronts.ts';
import { plansForOutages } from '../../../../protocol/sites/outages.ts';
import type { Sites } from '../../../../protocol/sites/sites.ts';
import type { Identity } from '../../../cluster/identity.ts';
import type { Config } from '../../../config/config.ts';
import { plainEndpoint } from '../../../config/listeners.ts';
import { FrontCheck } from '../../../http/front/check.ts';
import { type ClusterFronts, isWildcard } from '../../../http/front/cluster-fronts.ts';
import { ADAPTERS, checkPaths, frontSettings } from '../../../http/front/settings.ts';
import { printable } from '../../../platform/terminal.ts';
import { boolean, choice, integer, list, nullable, text } from '../results/fields.ts';
import { method } from './method.ts';

interface Needs {
  readonly config: Pick<Config, 'front' | 'http'>;
  readonly identity: Identity;
  readonly sites: Sites;
  readonly fronts: ClusterFronts;
}

const notConfigured = (kind: string) =>
  new PresageError(
    'CONFIG_INVALID',
    `set front.kind to ${kind} and http.trusted to the front's address, and restart the daemon`,
  );

export const frontConfig = method({
  summary: 'Print the configuration for a cache in front',
  rights: 'operator',
  params: v.strictObject({
    kind: choice(FRONT_KINDS, 'Kind of the front; lease prints an example for HAProxy'),
  }),
  result: v.object({
    files: list(v.object({ path: text('Usual path on Debian'), content: v.string() }), 'Configuration files'),
  }),
  command: { section: 'pop', usage: '<KIND>' },

  async run({ kind }, { config, identity, sites, fronts }: Needs) {
    const listen = plainEndpoint(config.http);
    if (config.front.kind !== kind) throw notConfigured(kind);
    if (!listen?.port)
      throw new PresageError(
        'CONFIG_INVALID',
        'a front needs an address in http.listen with a fixed port and without TLS, such as http://127.0.0.1:8080',
      );
    const settings = frontSettings(kind, config.front, identity);
    checkPaths(settings);
    const files = ADAPTERS[kind].configure({
      ...settings,
      daemon: isWildcard(listen.host) ? { ...listen, host: '127.0.0.1' } : listen,
      backups: await fronts.backups(kind),
      hosts: sites.all.length > 0 ? sites.all.flatMap(({ hosts }) => hosts) : ['*'],
      servesStale: sites.all.every(
        (site) => site.cutOff === 'serve-stale' && plansForOutages(site, config.http),
      ),
    });
    return { files };
  },

  print: ({ files }) =>
    files
      .map(({ path, content }) => `# ${path}, from \`presage front config\`\n${content.trimEnd()}`)
      .join('\n\n'),
});

export const frontCheck = method({
  summary: 'Test caching, clearing, counting and failover',
  rights: 'operator',
  params: v.strictObject({
    timeoutMs: v.optional(integer(1, 600_000, 'Longest wait for the result, ms'), 120_000),
  }),
  result: v.object({
    ok: boolean('Whether no test has failed'),
    checks: list(
      v.object({
        name: text('caching, clearing, expiry, counting or failover'),
        status: choice(['ok', 'skipped', 'error'], 'Result'),
        message: text('The observed behavior'),
        remedy: nullable(text('How to correct it')),
      }),
      'Tests; if caching fails, the others do not run',
    ),
  }),
  command: {
    section: 'pop',
    options: { timeoutMs: '--timeout <MS>' },
    progress: () => 'testing the front, which takes a few seconds',
    exit: ({ ok }) => (ok ? 0 : 1),
  },

  async run(_params, { sites, fronts }: Needs) {
    const { own } = fronts;
    if (!own) throw notConfigured(`one of ${FRONT_KINDS.join(', ')}`);
    const checks = await new FrontCheck(own, sites.all).all(await fronts.backups(own.settings.kind));
    return { ok: checks.every(({ status }) => status !== 'error'), checks };
  },

  print: ({ checks }) =>
    checks
      .flatMap(({ name, status, message, remedy }) => [
        status.padEnd(9) + name.padEnd(10) + printable(message),
        ...(remedy === null ? [] : [`${' '.repeat(19)}Remedy: ${remedy}`]),
      ])
      .join('\n'),
});
