import type { Overview, OverviewProblem } from '../api.ts';
import { html, type Markup } from './markup.ts';
import { marked, prose, siteLink, table, time } from './parts.ts';

export const headline = ({ headline: { problem, effect }, problems }: Overview): Markup =>
  html`<h1><span class="${problems[0]?.severity}">${problem}</span> ${effect}</h1>`;

export const problemTable = (problems: readonly OverviewProblem[]): Markup =>
  table(
    'problems',
    [['Problem'], ['Since', 'soft'], ['Effect'], ['What to do']],
    problems.map(({ severity, site, what, since, effect, remedy }) => ({
      cells: [
        marked(severity, site ? siteLink(site, what) : prose(what)),
        time(since),
        effect,
        prose(remedy),
      ],
    })),
  );
