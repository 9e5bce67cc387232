import type { Overview } from '../api.ts';
import { checkSections } from './checks.ts';
import { forecastSection } from './forecasts.ts';
import { gainSection } from './gain.ts';
import { html, type Markup } from './markup.ts';
import { note, prose, section, time } from './parts.ts';
import { popSection } from './pops.ts';
import { preloadSection } from './preloads.ts';
import { headline, problemTable } from './problems.ts';
import { purgeTable } from './purges.ts';
import { query, whenLoaded } from './query.ts';
import { risingSection } from './rising.ts';
import { savingSection } from './saving.ts';
import { siteSection } from './sites-view.ts';
import { failingSection } from './top.ts';

export function clusterView(overview: Overview): Markup {
  const { problems } = overview;
  const lastPurges = whenLoaded(query('purges', { limit: 4 }), ({ purges }) => purgeTable(purges));
  return html`
    <section>
      ${headline(overview)}
      ${problems.length > 0 ? problemTable(problems) : note(overview.headline.before)}
    </section>
    ${preloadSection()}
    ${gainSection()}
    ${savingSection(overview)}
    ${failingSection()}
    ${siteSection()}
    ${checkSections()}
    <div class="columns wide">${popSection(overview)}${section('Coming up', '', upcomingList(overview))}</div>
    ${whenLoaded(query('spread', {}), ({ resources }) => risingSection(resources))}
    <div class="columns">
      ${section('Purges', html`<a href="#/purges">All purges</a>`, lastPurges)}
      ${forecastSection(overview.forecasts)}
    </div>`;
}

function upcomingList({ upcoming }: Overview): Markup {
  if (upcoming.length === 0)
    return note('Nothing is announced or due, and nothing expires or fills up within 30 days.');
  const items = upcoming.map(
    ({ at, what, detail }) => html`<li>${time(at)}<div>${what}${note(prose(detail))}</div></li>`,
  );
  return html`<ul class="list">${items}</ul>`;
}
