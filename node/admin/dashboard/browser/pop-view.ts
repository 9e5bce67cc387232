import type { Overview, PopRow } from '../api.ts';
import { duration, names, number, percent, SECOND, size } from './format.ts';
import { html, type Markup, type MarkupContent } from './markup.ts';
import { note, notFound, properties, resourceLink, section, time } from './parts.ts';
import { problemTable } from './problems.ts';
import { recentPurges } from './purges-view.ts';
import { savingSection } from './saving.ts';

export function popView(overview: Overview, name: string): Markup {
  const pop = overview.pops.find((one) => one.name === name);
  if (!pop) return notFound(overview.name, name);
  const isLost = pop.state === 'lost';
  const problems = overview.problems.filter(({ pops }) => pops.includes(name));
  const action = pop.state === 'drained' ? 'Undrain' : 'Drain';
  const charts = savingSection(overview, name);
  const details = html`<div class="columns">
    ${isLost ? section('What to do', '', checklist(name)) : section('Transfers in progress', '', transferList(pop))}
    ${section('State', '', stateList(pop))}
  </div>`;
  return html`<section>
      <header>
        <div>${answerOf(pop, overview)}</div>
        <button data-action="${action.toLowerCase()}" data-subject="${name}">${action} ${name}…</button>
      </header>
      ${problems.length > 0 && problemTable(problems)}
    </section>
    ${isLost ? [details, charts] : [charts, details]}`;
}

function answerOf({ name, region, state, since, report }: PopRow, { pops }: Overview): Markup {
  if (state === 'lost') {
    return html`<h1 class="lost">${name} is lost.</h1>
      ${note(html`Region ${region}, lost ${time(since)}. All figures are from before.`)}`;
  }
  const replaced = pops.filter(
    (other) => other.state !== 'up' && other.fallback?.name === name && other.fallback.byDns,
  );
  const activity = report
    ? `serves ${number(report.requestsPerSecond)} requests per second`
    : 'sends no reports';
  return html`<h1>${name} ${state === 'drained' ? 'is drained' : activity}.</h1>
    ${note([`Region ${region}`, replaced.length > 0 && `, also for the clients of ${names(replaced)}`])}`;
}

const checklist = (name: string): Markup =>
  properties({
    'Is the machine up, and Presage on it?': html`<code>ssh ${name} systemctl status presage</code>`,
    'If so, what is wrong there?': html`<code>ssh ${name} presage doctor</code>`,
    'Is it gone for good?': html`<code>presage keys retire ${name}</code>`,
  });

function transferList({ report }: PopRow): MarkupContent {
  if (!report?.transfers.length)
    return note('No large file is being pulled from other PoPs. Preloads are in the view of the cluster.');
  return report.transfers.map((transfer) => {
    const { missingBytes, bytesPerSecond, sources } = transfer;
    const share = 1 - missingBytes / Math.max(1, transfer.size);
    const pace =
      bytesPerSecond > 0 &&
      `, from ${sources.join(', ')} at ${size(bytesPerSecond)}/s, ${duration((SECOND * missingBytes) / bytesPerSecond)} left`;
    return html`<p>${resourceLink(transfer)}<br>
      <progress value="${share}" aria-label="Replicated"></progress> ${percent(share)} of ${size(transfer.size)}${pace}</p>`;
  });
}

function stateList({ name, report, certificateExpires }: PopRow): Markup {
  const missed = recentPurges().result?.purges.filter(({ missing, drained }) =>
    [...missing, ...drained].some((pop) => pop.name === name),
  );
  return properties({
    ...(report && {
      Load: percent(report.load),
      Disk: `${size(report.diskBytes)} of ${size(report.diskBudget)}`,
      'File system': report.freeBytes !== null && `${size(report.freeBytes)} free`,
      DNS: `${number(report.dnsPerSecond)} queries/s`,
      'Nearest PoP': report.nearestMs !== null && `${duration(report.nearestMs)} away`,
      Version: html`${report.version}, started ${time(report.startedAt)}`,
    }),
    'Recent purges': missed && (missed.length === 0 ? 'all applied' : `${missed.length} missing`),
    Certificate: certificateExpires !== null && html`expires ${time(certificateExpires)}`,
  });
}
