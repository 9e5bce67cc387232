import * as v from 'valibot';
import type { Holdings } from '../../../../actors/services/certificates/holdings.ts';
import type { CertificateState } from '../../../../actors/services/certificates/renewer.ts';
import type { Actors } from '../../../../actors/supervision/actors.ts';
import { REASONS } from '../../../../protocol/certificates/schedule.ts';
import { codeOf, PresageError } from '../../../../protocol/core/errors.ts';
import { instant as formatInstant, printable, table } from '../../../platform/terminal.ts';
import { choice, instant, integer, list, nullable, text } from '../results/fields.ts';
import { type Naming, popName, siteOf } from '../results/names.ts';
import { method } from './method.ts';

interface Needs extends Pick<Naming, 'sites' | 'nameOf'> {
  readonly actors: Pick<Actors, 'certificates'>;
  readonly certificates: {
    readonly holdings: Pick<Holdings, 'wanted'>;
    states(): CertificateState[];
  };
}

const row = v.object({
  site: text('Id of the site'),
  names: list(v.string(), 'Names that the certificate must have'),
  id: nullable(text('SHA-256 fingerprint of the certificate in use; null if there is none')),
  expiresAt: nullable(instant('When it expires')),
  renewAt: nullable(instant('When its renewal starts')),
  orderedBy: nullable(text('Name of the PoP that ordered it')),
  due: nullable(choice(REASONS, 'Why a new certificate is needed now')),
  turnAt: nullable(instant('When this PoP orders it, unless another one does')),
  failure: nullable(
    v.object({
      pop: text('Name of the PoP whose last order failed'),
      code: text('Error code'),
      message: text('What went wrong'),
    }),
  ),
});
type Row = v.InferOutput<typeof row>;

const rowOf = (daemon: Needs, { site, names, held, due, fault }: CertificateState): Row => ({
  site,
  names: [...names],
  id: held?.id ?? null,
  expiresAt: held?.notAfter ?? null,
  renewAt: held?.renewAt ?? null,
  orderedBy: held ? popName(daemon, held.orderedBy) : null,
  due: due?.reason ?? null,
  turnAt: due?.turnAt ?? null,
  failure: fault ? { pop: fault.pop, code: fault.code, message: fault.detail } : null,
});

function printRows(rows: readonly Row[]): string {
  const cells = rows.map(({ site, names, expiresAt, renewAt, orderedBy, due, turnAt }) => [
    site,
    due ?? 'valid',
    formatInstant(expiresAt),
    formatInstant(turnAt ?? renewAt),
    orderedBy,
    names.join(' '),
  ]);
  const failures = rows.flatMap(({ site, failure }) =>
    failure
      ? printable(`${site}: the order of ${failure.pop} failed: ${failure.message} [${failure.code}]`)
      : [],
  );
  return [table(['site', 'state', 'expires', 'next order', 'ordered by', 'names'], cells), ...failures].join(
    '\n',
  );
}

export const certificateList = method({
  summary: 'List the automatic TLS certificates of this PoP',
  rights: 'read',
  params: v.strictObject({}),
  result: v.object({ certificates: list(row, 'Sites with `certificate = "auto"` that allow this PoP') }),
  command: { section: 'access' },

  run: (_params, daemon: Needs) => ({
    certificates: daemon.certificates.states().map((state) => rowOf(daemon, state)),
  }),

  print: ({ certificates }) =>
    certificates.length === 0 ? 'no site of this PoP has certificate = "auto"' : printRows(certificates),
});

export const certificateRenew = method({
  summary: 'Order a new TLS certificate for a site now',
  rights: 'operator',
  params: v.strictObject({
    site: text('Id of the site'),
    timeoutMs: v.optional(integer(1, 600_000, 'Longest wait, after which the order continues, ms'), 120_000),
  }),
  result: row,
  command: {
    section: 'access',
    usage: '<SITE>',
    options: { timeoutMs: '--timeout <MS>' },
    progress: () => 'ordering a certificate, which takes a few seconds',
  },

  async run(params, daemon: Needs) {
    const { holdings, states } = daemon.certificates;
    const site = siteOf(daemon, params.site);
    const unwanted = new PresageError(
      'RPC_PARAMS',
      `site ${site}: it needs certificate = "auto", and this PoP must be in its allow`,
    );
    const wanted = holdings.wanted.get(site);
    if (!wanted) throw unwanted;
    await daemon.actors.certificates
      .ask<void>((reply) => ({ type: 'order', wanted, reply }), params.timeoutMs)
      .catch((error: unknown) => {
        if (codeOf(error) !== 'ASK_TIMEOUT') throw error;
        throw new PresageError('ASK_TIMEOUT', 'the order continues; see `presage certificate list`');
      });
    const state = states().find((one) => one.site === site);
    if (!state) throw unwanted;
    return rowOf(daemon, state);
  },

  print: (renewed) => printRows([renewed]),
});
