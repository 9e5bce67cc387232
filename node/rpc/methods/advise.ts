import * as v from 'valibot';
import { costOf, type Proposal, propose, whyLittleIsStored } from '../../../protocol/advice/advice.ts';
import type { Cost, SiteRecord, WaitLedger } from '../../../protocol/advice/ledger.ts';
import { printPattern } from '../../../protocol/advice/path-pattern.ts';
import { REASONS, type Reason, specOfReason } from '../../../protocol/advice/reasons.ts';
import type { Site } from '../../../protocol/charter/charter.ts';
import { PresageError } from '../../../protocol/errors.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
import { counted, percent, printable, span, table } from '../../platform/terminal.ts';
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
  groups: list(
    v.object({
      reason: choice(REASON_NAMES, 'Why the requests waited'),
      path: nullable(text('Pattern of their paths; null for any')),
      ...shares,
      equal: count('Repeated fetches without cookies that had the same content as before'),
      changed: count('Repeated fetches without cookies that had other content'),
    }),
    'Waits by reason and path, the longest first',
  ),
  proposals: list(
    v.object({
      preset: nullable(text('Name of the preset; null for a rule')),
      toml: text('Lines for the table of the site'),
      notes: list(v.string(), 'Evidence, and what to check first'),
      ...shares,
    }),
    'Changes of the site, with the waits that each concerns; the longest first',
  ),
});
type SiteAdvice = v.InferOutput<typeof siteAdvice>;

interface Needs {
  readonly clock: Clock;
  readonly sites: Sites;
  readonly waits: WaitLedger;
}

export const advise = method({
  summary: 'Show why requests wait for the origin, and propose rules',
  params: v.strictObject({ site: v.optional(text('Only this site')), limit: limit(10) }),
  result: v.object({ sites: list(siteAdvice, 'Sites that had requests at this PoP lately') }),
  command: { options: { site: '--site <ID>', limit: '--limit <N>' } },

  run({ site: wanted, limit: rows }, { clock, sites, waits }: Needs) {
    const chosen = sites.all.filter(({ id }) => wanted === undefined || id === wanted);
    if (wanted !== undefined && chosen.length === 0) {
      const known = sites.all.map(({ id }) => id).join(', ');
      throw new PresageError('RPC_PARAMS', `site: there is no site ${wanted}; expected one of ${known}`);
    }
    const now = clock.monotonic();
    return {
      sites: chosen.flatMap((site) => {
        const record = waits.read(site.id, now);
        return record ? adviceFor(site, record, rows, now) : [];
      }),
    };
  },

  print: ({ sites }) =>
    sites.map(printSite).join('\n\n') || 'No requests yet. Use the site for a while, then ask again.',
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
    proposals: propose(record, { hasPreset: site.preset !== undefined })
      .slice(0, rows)
      .map((proposal) => ({ ...describe(proposal), ...sharesOf(proposal.cost) })),
  };
}

function describe(proposal: Proposal): Pick<SiteAdvice['proposals'][number], 'preset' | 'toml' | 'notes'> {
  if (proposal.kind === 'preset') {
    const { preset } = proposal;
    const notes = [
      `\`presage rules --preset ${preset}\` prints its rules. With --origin, add --preset ${preset}.`,
    ];
    return { preset, toml: `preset = "${preset}"`, notes };
  }
  const head = `[[sites.rules]]\npath = [${proposal.path.map((path) => `"${path}"`).join(', ')}]`;
  if (proposal.kind === 'reload') return { preset: null, toml: `${head}\nignore = ["reload"]`, notes: [] };
  const { evidence, withCookies } = proposal.group;
  const notes = [
    `Repeated fetches with equal content: ${evidence.equal}, within ${span(evidence.stableMs)}. ` +
      'Raise the lifetime if the content lasts longer.',
  ];
  if (withCookies > 0)
    notes.push(
      `Requests with cookies: ${withCookies}. Name your session cookies in a rule with \`bypass = true\`, ` +
        'or their users get the page of guests.',
    );
  return { preset: null, toml: `${head}\nlifetime = "${proposal.lifetime}"`, notes };
}

function printSite({ site, periodMs, requests, waited, groups, proposals }: SiteAdvice): string {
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
  // In TOML, a key of the site must precede its rules.
  const changes = proposals
    .toSorted((a, b) => Number(a.preset === null) - Number(b.preset === null))
    .map(({ toml, notes, waitShare, byteShare }) => {
      const gain = `Concerns ${percent(waitShare)} of the waiting time and ${percent(byteShare)} of the origin's bytes.`;
      return [...[gain, ...notes].map((line) => `# ${line}`), ...toml.split('\n')].map(printable).join('\n');
    });
  return [
    headline,
    table(['reason', 'path', '>requests', '>waiting time', '>bytes', 'repeated fetches'], rows),
    legend.join('\n'),
    changes.length > 0 ? `Add to the site ${printable(site)}:` : 'There is no safe rule to propose so far.',
    ...changes,
  ].join('\n\n');
}

function contentOf({ equal, changed }: SiteAdvice['groups'][number]): string | null {
  if (changed > 0) return `${changed} of ${equal + changed} changed`;
  return equal > 0 ? `${equal} equal` : null;
}
