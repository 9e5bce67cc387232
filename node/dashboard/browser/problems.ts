import type { Problem } from '../api.ts';
import type { Markup } from './markup.ts';
import { marked, prose, table, time } from './parts.ts';

export const problemTable = (problems: readonly Problem[]): Markup =>
  table(
    'problems',
    [['Problem'], ['Since', 'soft'], ['Effect'], ['What to do']],
    problems.map(({ severity, what, since, effect, remedy }) => ({
      cells: [marked(severity, prose(what)), time(since), effect, prose(remedy)],
    })),
  );
