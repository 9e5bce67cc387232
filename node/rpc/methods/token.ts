import * as v from 'valibot';
import { PresageError } from '../../../protocol/errors.ts';
import type { SiteId } from '../../../protocol/ids.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import type { PurgeTokens } from '../../cluster/purge-tokens.ts';
import { instant as formatInstant, printable, table } from '../../platform/terminal.ts';
import { instant, integer, list, nullable, text } from '../results/fields.ts';
import { type Naming, siteOf } from '../results/names.ts';
import { method } from './method.ts';

const LIFE_MAX_MS = 3_650 * 86_400_000;

interface Needs extends Pick<Naming, 'sites'> {
  readonly clock: Clock;
  readonly tokens: PurgeTokens;
}

const name = text('Name of the token');
const described = {
  name,
  site: text('Site that it can purge'),
  createdAt: instant('When it was created'),
  expiresAt: nullable(instant('When it expires')),
};

export const tokenCreate = method({
  summary: 'Create a token that can purge one site',
  params: v.strictObject({
    name: v.pipe(
      v.string(),
      v.regex(/^[\w.-]{1,64}$/, 'expected 1 to 64 letters, digits, dots, underscores and hyphens'),
      v.description('Name for the list of purges, such as cms'),
    ),
    site: v.optional(text('Site that it can purge; needed if there are several')),
    forMs: v.optional(integer(1, LIFE_MAX_MS, 'Time after which it expires, ms')),
  }),
  result: v.object({ ...described, token: text('The secret, which cannot be shown again') }),
  command: { usage: '<NAME>', options: { site: '--site <ID>', forMs: '--for <DURATION>' } },

  async run(params, daemon: Needs) {
    const site = params.site === undefined ? onlySite(daemon) : siteOf(daemon, params.site);
    const createdAt = Math.floor(daemon.clock.now());
    const expiresAt = params.forMs === undefined ? null : createdAt + params.forMs;
    const fields = { name: params.name, site, createdAt, expiresAt };
    return { ...fields, token: await daemon.tokens.create(fields) };
  },

  print: ({ token }) => token,
});

export const tokenList = method({
  summary: 'List the tokens of this PoP',
  params: v.strictObject({}),
  result: v.object({ tokens: list(v.object(described), 'Oldest first') }),
  command: {},

  run: async (_params, { tokens }: Needs) => ({
    tokens: (await tokens.load()).map(({ sha256: _, ...shown }) => shown),
  }),

  print({ tokens }) {
    const rows = tokens.map((one) => [
      one.name,
      one.site,
      formatInstant(one.createdAt),
      formatInstant(one.expiresAt),
    ]);
    return rows.length === 0 ? 'no tokens' : table(['name', 'site', 'created', 'expires'], rows);
  },
});

export const tokenRevoke = method({
  summary: 'Revoke a token on this PoP',
  params: v.strictObject({ name }),
  result: v.object({ name }),
  command: { usage: '<NAME>' },

  async run(params, { tokens }: Needs) {
    await tokens.revoke(params.name);
    return params;
  },

  print: (result) => `the token ${printable(result.name)} is revoked`,
});

function onlySite({ sites }: Needs): SiteId {
  const ids = sites.all.map(({ id }) => id);
  if (ids[0] !== undefined && ids.length === 1) return ids[0];
  throw new PresageError(
    'RPC_PARAMS',
    `choose a site with --site: the charter has ${ids.join(', ') || 'no sites'}`,
  );
}
