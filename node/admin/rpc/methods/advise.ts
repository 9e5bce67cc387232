import * as v from 'valibot';
import {
  costOf,
  propose,
  type RuleProposal,
  whyLittleIsStored,
} from '../../../../protocol/admin/advice/advice.ts';
import type { Cost, SiteRecord, WaitLedger } from '../../../../protocol/admin/advice/ledger.ts';
import { printPattern } from '../../../../protocol/admin/advice/path-pattern.ts';
import { REASONS, type Reason, specOfReason } from '../../../../protocol/admin/advice/reasons.ts';
import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { SITE_RULE } from '../../../../protocol/cluster/charter/rule.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import { rulesOf } from '../../../../protocol/sites/effective-rules.ts';
import { hasPreset } from '../../../../protocol/sites/folders.ts';
import { OUTAGE_ADVICE, plansForOutages } from '../../../../protocol/sites/outages.ts';
import { candidateOf } from '../../../../protocol/sites/shadow-rules.ts';
import type { Sites } from '../../../../protocol/sites/sites.ts';
import { presetText } from '../../../cluster/presets.ts';
import type { Config } from '../../../config/config.ts';
import { counted, percent, printable, span, table } from '../../../platform/terminal.ts';
import { type CheckSource, checkResults, printChecks } from '../results/checks.ts';
import { choice, count, limit, list, nullable, number, text } from '../results/fields.ts';
import { method } from './method.ts';

const REASON_NAMES = Object.keys(REASONS) as [Reason, ...Reason[]];

const shares = {
  requests: count('Requests that waited for the origin'),
  waitShare: number('Their share of the time that clients of the site waited for the origin, 0 … 1'),
  byteShare: number('Their share of the bytes that the origin sent for clients, 0 … 1'),
};

const siteAdvice = v.object({
  site: text('Id of the site'),
  periodMs: count('Length of the observation, ms'),
  requests: count('Client requests in that time'),
  waited: count('Requests that waited for the origin'),
  problem: nullable(choice(REASON_NAMES, 'Most frequent reason, if most requests wait and need not')),
  outageAdvice: v.optional(text('How to protect all paths from an outage of the origin, unless that is set')),
  groups: list(
    v.object({
      reason: choice(REASON_NAMES, 'Why the requests waited'),
      path: nullable(text('Pattern of their paths; null for any')),
      ...shares,
      equal: count('Compared fetches that had the same content as before'),
      changed: count('Compared fetches that had other content'),
    }),
    'Waits by reason and path, the longest first',
  ),
  headers: list(
    v.object({ name: text('Name of the header'), ...shares }),
    'Unknown request headers for whose values responses were stored, so that they stay on this PoP',
  ),
  proposals: list(
    v.object({
      preset: nullable(text('Name of the preset; null for a rule')),
      toml: text('Lines for the table of the site, with `trial = true`'),
      trialToml: v.optional(text('The same as `toml`')),
      notes: list(v.string(), 'Evidence, and what to check first'),
      ...shares,
    }),
    'Changes of the site, with the waits that each concerns; the longest first',
  ),
});
type SiteAdvice = v.InferOutput<typeof siteAdvice>;

interface Needs {
  readonly clock: Clock;
  readonly config: Pick<Config, 'http'>;
  readonly monitor: CheckSource;
  readonly sites: Sites;
  readonly waits: WaitLedger;
}

export const advise = method({
  summary: 'Show why requests wait for the origin, and propose rules for shadow mode',
  rights: 'operator',
  params: v.strictObject({ site: v.optional(text('Only this site')), limit: limit(10) }),
  result: v.object({
    sites: list(siteAdvice, 'Sites that had requests at this PoP lately'),
    checks: v.optional(v.pipe(checkResults, v.description('As from `checks`'))),
  }),
  command: { section: 'rules', options: { site: '--site <ID>', limit: '--limit <N>' } },

  async run({ site: wanted, limit: rows }, { clock, config, monitor, sites, waits }: Needs) {
    const chosen = sites.all.filter(({ id }) => wanted === undefined || id === wanted);
    if (wanted !== undefined && chosen.length === 0) {
      const known = sites.all.map(({ id }) => id).join(', ');
      throw new PresageError('RPC_PARAMS', `site: there is no site ${wanted}; expected one of ${known}`);
    }
    const checks = await monitor.checks(wanted);
    const now = clock.monotonic();
    return {
      checks,
      sites: chosen.flatMap((site) => {
        const record = waits.read(site.id, now);
        const outage = plansForOutages(site, config.http) ? {} : { outageAdvice: OUTAGE_ADVICE };
        return record ? { ...adviceFor(site, record, rows, now), ...outage } : [];
      }),
    };
  },

  print: ({ sites, checks }) =>
    [...printChecks(checks), ...sites.map(printSite)].join('\n\n') ||
    'No requests yet. Use the site for a while, then ask again.',
});

function adviceFor(site: Site, record: SiteRecord, rows: number, now: number): SiteAdvice {
  const groups = [...record.groups.values()].filter(({ requests }) => requests > 0);
  const total = costOf(groups);
  const sharesOf = ({ requests, waitMs, bytes }: Cost) => ({
    requests,
    waitShare: waitMs / (total.waitMs || 1),
    byteShare: bytes / (total.bytes || 1),
  });
  return {
    site: site.id,
    periodMs: Math.round(now - record.since),
    requests: record.requests,
    waited: total.requests,
    problem: whyLittleIsStored(record) ?? null,
    groups: groups
      .sort((a, b) => b.waitMs - a.waitMs)
      .slice(0, rows)
      .map((group) => ({
        reason: group.reason,
        path: group.pattern ? printPattern(group.pattern) : null,
        ...sharesOf(group),
        equal: group.evidence.equal,
        changed: group.evidence.changed,
      })),
    headers: [...record.headers]
      .sort(([, a], [, b]) => b.waitMs - a.waitMs)
      .slice(0, rows)
      .map(([name, cost]) => ({ name, ...sharesOf(cost) })),
    proposals: propose(record, {
      hasPreset: hasPreset(candidateOf(site)),
      listsHeaders: rulesOf(candidateOf(site)).some((rule) => 'harmlessHeaders' in rule),
    })
      .filter((proposal) => !isTried(proposal, site))
      .slice(0, rows)
      .map((proposal) => ({
        ...inShadowMode(appendable(describe(proposal, site), candidateOf(site))),
        ...sharesOf(proposal.cost),
      })),
  };
}

type Description = Pick<SiteAdvice['proposals'][number], 'preset' | 'toml' | 'notes'>;

/** Requests that match a rule in shadow mode still wait, so they would lead to the same proposal again. */
function isTried(proposal: RuleProposal, { trial }: Site): boolean {
  if (!trial || !('path' in proposal)) return false;
  const tried = trial.rules.flatMap(({ path = [] }) => path);
  return trial.preset !== undefined || proposal.path.every((path) => tried.includes(path));
}

/** Only shadow mode compares the clients of all PoPs, so nothing is proposed as a live rule. */
function inShadowMode(description: Description): Description & { trialToml: string } {
  const toml = description.toml.replace(/^(?:preset = |\[\[).*/gm, '$&\ntrial = true');
  return { ...description, toml, trialToml: toml };
}

/** Returns a rule in TOML. JSON has the same form for plain texts. */
const ruleToml = (keys: Readonly<Record<string, string | boolean | readonly string[]>>): string =>
  [
    '[[sites.rules]]',
    ...Object.entries(keys).map(
      ([key, value]) => `${key} = ${JSON.stringify(value).replaceAll('","', '", "')}`,
    ),
  ].join('\n');

/** The operator may have written the rules of the site as one list, to which TOML cannot add a table. */
const appendable = (description: Description, { rules = [] }: Site): Description =>
  rules.some(({ name }) => name !== SITE_RULE)
    ? { ...description, toml: description.toml.replaceAll('[[sites.rules]]', '[[sites.moreRules]]') }
    : description;

function describe(proposal: RuleProposal, site: Site): Description {
  if (proposal.kind === 'preset') return describePreset(proposal, site);
  if (proposal.kind === 'headers') {
    const notes = ['These headers are no credentials. Their clients can share responses with all others.'];
    return { preset: null, toml: ruleToml({ harmlessHeaders: proposal.names }), notes };
  }
  const { path } = proposal;
  if (proposal.kind === 'reload')
    return { preset: null, toml: ruleToml({ path, ignore: ['reload'] }), notes: [] };
  if (proposal.kind === 'cookies') {
    const notes = [
      'These files were fetched twice, and were the same without cookies. With this rule, the first fetch is shared.',
      'Leave out paths at which visitors without a login get another file, such as a blurred photo.',
    ];
    return { preset: null, toml: ruleToml({ path, stripCookies: true }), notes };
  }
  const { content, lifetime, group } = proposal;
  if (content === 'package') {
    const notes = [
      'These packages have their version in their name. Their indexes still come from the origin.',
    ];
    return { preset: null, toml: ruleToml({ path, lifetime, ignore: ['reload'] }), notes };
  }
  const rules = [ruleToml({ path, lifetime })];
  const notes = [
    `Repeated fetches with equal content: ${group.evidence.equal}, within ${span(group.evidence.stableMs)}. ` +
      'Raise the lifetime if the content lasts longer.',
  ];
  if (content === 'page') {
    rules.push(
      ruleToml({ path, cookie: ['*'], bypass: true }),
      ruleToml({ path, query: ['*'], bypass: true }),
    );
    notes.push(
      'Only requests without cookies and parameters were compared. Narrow the stars to those that matter.',
    );
  } else if (group.withCookies > 0)
    notes.push(
      `Requests with cookies: ${group.withCookies}. If none of these files needs a login, add \`stripCookies = true\`, ` +
        'so that they are shared from the first request on.',
    );
  return { preset: null, toml: rules.join('\n'), notes };
}

function describePreset({ preset, cookies }: RuleProposal & { kind: 'preset' }, site: Site): Description {
  const lines = [`preset = "${preset}"`];
  const notes = [
    `\`presage rules --preset ${preset}\` prints its rules. With --origin, add --preset ${preset} --trial on.`,
  ];
  if (preset === 'nextjs')
    notes.push('It saves few waits. It keeps pages current, and those behind middleware private.');
  if (
    /^originHost =/m.test(presetText(preset)) &&
    site.originHost === undefined &&
    !rulesOf(site).some((rule) => 'originHost' in rule)
  )
    notes.push(
      'The origin then gets its own name in Host. If it needs that of the site, also set `originHost`.',
    );
  if (cookies.length > 0) {
    lines.push(ruleToml({ path: ['!*/wp-content/*', '!*/wp-includes/*'], cookie: cookies, bypass: true }));
    notes.push(
      'The origin sets cookies that the preset would remove. Delete those on which no page depends.',
    );
  }
  return { preset, toml: lines.join('\n'), notes };
}

function printSite({
  site,
  periodMs,
  requests,
  waited,
  groups,
  headers,
  proposals,
  outageAdvice,
}: SiteAdvice): string {
  const headline = `${printable(site)}: ${waited.toLocaleString('en')} of ${counted(requests, 'request')} waited for the origin in the last ${span(periodMs)}`;
  if (groups.length === 0) return headline;
  const rows = groups.map((group) => [
    group.reason,
    group.path,
    group.requests,
    percent(group.waitShare),
    percent(group.byteShare),
    contentOf(group),
  ]);
  const legend = [...new Set(groups.map(({ reason }) => reason))].map((reason) => {
    const { why, remedy = '' } = specOfReason(reason);
    return `${reason}: ${why}. ${remedy}`.trimEnd();
  });
  if (headers.length > 0) {
    const named = headers.map(
      (header) => `${printable(header.name)} (${counted(header.requests, 'request')})`,
    );
    legend.push(
      `Unknown request headers keep responses on this PoP: ${named.join(', ')}. ` +
        'If one changes no response and is no credential, add it to `harmlessHeaders`.',
    );
  }
  if (outageAdvice) legend.push(printable(outageAdvice));
  // In TOML, a key of the site must precede its rules.
  const changes = proposals
    .toSorted((a, b) => Number(a.preset === null) - Number(b.preset === null))
    .map(({ toml, trialToml = toml, notes, waitShare, byteShare }) => {
      const gain = `Concerns ${percent(waitShare)} of the waiting time and ${percent(byteShare)} of the origin's bytes.`;
      return [...[gain, ...notes].map((line) => `# ${line}`), ...trialToml.split('\n')]
        .map(printable)
        .join('\n');
    });
  return [
    headline,
    table(['reason', 'path', '>requests', '>waiting time', '>bytes', 'repeated fetches'], rows),
    legend.join('\n'),
    changes.length > 0 ? `Add to the site ${printable(site)}:` : 'There is no new rule to try so far.',
    ...changes,
  ].join('\n\n');
}

function contentOf({ equal, changed }: SiteAdvice['groups'][number]): string | null {
  if (changed > 0) return `${changed} of ${equal + changed} changed`;
  return equal > 0 ? `${equal} equal` : null;
}
