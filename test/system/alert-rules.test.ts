import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { scratch } from '../e2e/daemon.ts';
import { installed } from '../support/programs.ts';

const RULES = resolve(import.meta.dirname, '../../node/examples/monitoring/rules.yml');

/** Values by series, one per minute, in the notation of promtool. */
type Input = Record<string, string>;
const steady = (value: number) => `${value}+0x80`;
const rising = (perMinute: number) => `0+${perMinute}x80`;

const HITS = 'presage_http_requests_total{site="a",status="2xx",cache="hit"}';
const FAILED = 'presage_http_requests_total{site="a",status="5xx",cache="miss"}';

const SERVED = 'presage_http_requests_total{site="b",status="2xx",cache="hit"}';
const REFUSED = 'presage_http_requests_total{site="b",status="4xx",cache="none"}';
const MISDIRECTED = 'presage_edge_refused_total{code="HTTP_UNKNOWN_SITE"}';
/** Ten requests per second end, or begin, after an hour. */
const ENDING = '0+600x60 36000+0x20';
const BEGINNING = '0+0x60 0+600x20';
const CHANGED = { 'presage_site_changed_timestamp_seconds{site="b",change="charter 5"}': steady(3_600) };
const SINCE_CHANGE = 'Its last change was charter 5, at 1970-01-01 01:00:00 +0000 UTC.';

/** For each alert: a series, its healthy values, values that must fire the alert, and other series that it needs. */
const ALERTS: Record<string, readonly [series: string, healthy: string, faulty: string, others?: Input]> = {
  PresageDown: ['up{job="presage"}', steady(1), steady(0)],
  PresageSiteFailing: [
    'presage_site_failing_since_timestamp_seconds{site="b",status="403",rule="rule-1",change="charter 5"}',
    '1+0x9 stale',
    steady(1),
  ],
  PresageClientErrors: [REFUSED, rising(60), BEGINNING, { [SERVED]: ENDING }],
  PresageMisdirected: [MISDIRECTED, rising(60), BEGINNING, { [SERVED]: ENDING }],
  PresageTrafficLost: [SERVED, rising(600), ENDING, { [REFUSED]: steady(0) }],
  PresageServerErrors: [FAILED, rising(60), rising(600)],
  PresageOriginUnreachable: ['presage_origin_down_since_timestamp_seconds{site="a"}', steady(0), steady(60)],
  PresageDnsFailures: ['presage_dns_answers_total{rcode="SERVFAIL"}', rising(1), rising(100)],
  PresagePartitioned: ['presage_peers_connected', steady(1), steady(0)],
  PresageClockWrong: ['presage_time_seconds', '2+60x80', '172800+60x80'],
  PresageChartersDiffer: ['presage_charter_version{instance="fra1"}', '4+0x76 5+0x3', steady(4)],
  PresageAgreementStalled: ['presage_agreement_degraded', '0+0x75 1+0x4', steady(1)],
  PresageDiverged: ['presage_agreement_diverged', steady(0), steady(1)],
  PresageSlowPurges: ['presage_purge_latency_seconds_bucket{le="1"}', rising(10), rising(1)],
  PresageHitRatioDropped: [HITS, rising(3_000), '0+3000x60 180000+0x20'],
  PresageDiskNearlyFull: ['presage_filesystem_avail_bytes', steady(6), steady(4)],
  PresageCertificateExpiresSoon: [
    'presage_certificate_expiry_timestamp_seconds',
    steady(15 * 86_400),
    steady(86_400),
  ],
  PresageLimitReached: ['presage_limit_rejected_total', rising(1), rising(600)],
  PresageOverloaded: ['presage_nodejs_eventloop_lag_p99_seconds', steady(0.02), steady(1)],
  PresageActorsFailing: ['presage_actor_failures_total', steady(9), rising(1)],
};

const HEALTHY: Input = {
  ...Object.fromEntries(Object.values(ALERTS).map(([series, healthy]) => [series, healthy])),
  'presage_http_requests_total{site="a",status="2xx",cache="miss"}': rising(2_940),
  'presage_dns_answers_total{rcode="NOERROR"}': rising(100),
  'presage_purge_latency_seconds_bucket{le="10"}': rising(10),
  'presage_purge_latency_seconds_bucket{le="+Inf"}': rising(10),
  'presage_charter_version{instance="nyc1"}': '4+0x73 5+0x6',
  'presage_charter_version{instance="alone"}': steady(0),
  presage_origin_failures_total: rising(1),
  presage_filesystem_size_bytes: steady(100),
  presage_peers_known: steady(3),
};

function promtool(...args: string[]): void {
  const { status, stdout, stderr } = spawnSync('promtool', args, { encoding: 'utf8' });
  expect(status, stdout + stderr).toBe(0);
}

function expectAfter(changes: Input, expectations: object): void {
  const file = join(scratch(onTestFinished), 'test.yml');
  const test = {
    interval: '1m',
    input_series: Object.entries({ ...HEALTHY, ...changes }).map(([series, values]) => ({ series, values })),
    ...expectations,
  };
  writeFileSync(file, JSON.stringify({ rule_files: [RULES], tests: [test] }));
  promtool('test', 'rules', file);
}

const expectResult = (changes: Input, expr: string, samples: readonly { labels: string; value: number }[]) =>
  expectAfter(changes, { promql_expr_test: [{ expr, eval_time: '80m', exp_samples: samples }] });

const expectAlerts = (changes: Input, names: readonly string[]) =>
  expectResult(
    changes,
    'count by (alertname) (ALERTS{alertstate="firing"})',
    names.map((name) => ({ labels: `{alertname="${name}"}`, value: 1 })),
  );

describe.runIf(installed('promtool'))('Prometheus rules', () => {
  it('pass the checks of promtool', () => promtool('check', 'rules', '--lint-fatal', RULES));

  it('have a test for each alert', () => {
    expect(readFileSync(RULES, 'utf8').match(/(?<=alert: )\w+/g)).toEqual(Object.keys(ALERTS));
  });

  it('fire no alert for a healthy PoP', () => expectAlerts({}, []));

  it('fire no alert for a PoP that was stopped after a drain', () =>
    expectAlerts({ 'up{job="presage"}': '1+0x60 0+0x20', presage_draining: '1+0x60' }, []));

  it.each(Object.entries(ALERTS))('fire only %s for its fault', (name, [series, , faulty, others]) =>
    expectAlerts({ ...others, [series]: faulty }, [name]),
  );

  it('fire no alert for a scanner that sends most requests', () =>
    expectAlerts({ [REFUSED]: '0+0x60 0+60000x20', [MISDIRECTED]: '0+0x60 0+60000x20' }, []));

  it.each([
    [
      'PresageSiteFailing',
      { status: '403', rule: 'rule-1', change: 'charter 5' },
      'The site b fails with 403 from the rule rule-1, since charter 5. PoPs affected: 1.',
    ],
    ['PresageClientErrors', {}, `100% of the requests for b get 4xx. ${SINCE_CHANGE}`],
    ['PresageMisdirected', {}, `b has lost requests, which now get 421. ${SINCE_CHANGE}`],
    ['PresageTrafficLost', {}, `b has lost most of its requests. ${SINCE_CHANGE}`],
  ])('name the site and its change in %s', (alertname, labels, summary) => {
    const [series, , faulty, others] = ALERTS[alertname]!;
    const [, description] = new RegExp(`alert: ${alertname}.*?description: "(.*?)"`, 's').exec(
      readFileSync(RULES, 'utf8'),
    )!;
    const alert = {
      exp_labels: { site: 'b', severity: 'critical', ...labels },
      exp_annotations: { summary, description },
    };
    expectAfter(
      { ...CHANGED, ...others, [series]: faulty },
      { alert_rule_test: [{ alertname, eval_time: '80m', exp_alerts: [alert] }] },
    );
  });

  it.each([
    ['hits', 50],
    ['hits_without_mirroring', 40],
    ['origin_offload', 90],
    ['origin_offload_without_mirroring', 75],
  ])('record the ratio %s', (name, value) => {
    const input = {
      'presage_http_mirrored_hits_total{site="a"}': rising(600),
      'presage_http_response_bytes_total{site="a",cache="hit"}': rising(800),
      'presage_http_response_bytes_total{site="a",cache="peer"}': rising(200),
      'presage_http_mirrored_bytes_total{site="a"}': rising(50),
      'presage_origin_bytes_total{site="a"}': rising(100),
    };
    expectResult(input, `round(100 * site:presage_${name}:ratio_rate5m{site="a"})`, [
      { labels: '{site="a"}', value },
    ]);
  });
});
