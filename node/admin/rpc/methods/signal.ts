import * as v from 'valibot';
import type { SignalSources } from '../../../ingest/signals/sources.ts';
import { printable } from '../../../platform/terminal.ts';
import { boolean, instant, named, nullable, number, text } from '../results/fields.ts';
import { method } from './method.ts';

/** Signals change forecasts only as far as earlier signals by RPC were followed by demand. */
export const signal = method({
  summary: 'Report a sign of rising demand for a URL',
  rights: 'operator',
  params: v.strictObject({
    url: text('URL of the resource'),
    strength: v.optional(number('Strength above 0, on any scale that the caller keeps to'), 1),
    at: v.optional(instant('When the sign appeared, if not now, demand time')),
    region: v.optional(text('Only demand from this region')),
  }),
  result: v.object({
    ...named,
    taken: boolean('Whether the signal was accepted'),
    reason: nullable(text('`repeated`, or the error code of the rejection')),
  }),
  command: {
    section: 'demand',
    usage: '<URL>',
    options: { strength: '--strength <N>', at: '--at <TIME>', region: '--region <REGION>' },
  },

  run(mention, { signals }: { readonly signals: Pick<SignalSources, 'tell'> }) {
    const { resource, verdict } = signals.tell(mention);
    const taken = verdict === 'taken';
    return { key: resource.key, key16: resource.key16, taken, reason: taken ? null : verdict };
  },

  print: ({ key, taken, reason }) =>
    `${printable(key)}: ${taken ? 'accepted' : `not accepted [${reason ?? ''}]`}`,
});
