import * as v from 'valibot';
import { type CheckSource, checkResults, printChecks } from '../results/checks.ts';
import { text } from '../results/fields.ts';
import { method } from './method.ts';

export const checks = method({
  summary:
    'Show what rules in shadow mode would save and break, and what spot checks have found, at all PoPs',
  rights: 'read',
  params: v.strictObject({ site: v.optional(text('Only this site')) }),
  result: checkResults,
  command: { section: 'rules', options: { site: '--site <ID>' } },

  run: ({ site }, { monitor }: { readonly monitor: CheckSource }) => monitor.checks(site),

  print: (results) =>
    printChecks(results).join('\n\n') ||
    'No rule is in shadow mode, and no hit has been checked yet. `presage advise` proposes rules.',
});
