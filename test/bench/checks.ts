import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { Crowd } from '../integration/http/checks/crowd.ts';
import { HEALTHY, MISTAKES, play } from '../integration/http/checks/sites.ts';
import type { BenchOptions, BenchResult } from './bench.ts';
import { dataFile } from './data-sets.ts';

const LOGS: Readonly<Record<string, string>> = {
  blog: 'apache-combined-2015-05.log',
  nasa: 'nasa-http-1995-08-01.tsv',
  wikipedia: 'wikipedia-top-pages-2012-02.tsv.gz',
  cran: 'cran-downloads-2014-05.tsv.gz',
};

export const USAGE = `npm run bench -- checks [CASE…]
  healthy    counts the false alarms on invented sites
  mistakes   counts the requests until a wrong rule is reported
  ${Object.keys(LOGS).join(', ')}   replay a log from PRESAGE_DATA, and count what cookies and spot checks cost`;
export const FLAGS = { seeds: 'Runs of each invented site; default 3' };

const say = (...cells: unknown[]) => process.stderr.write(`${cells.join(' | ')}\n`);
const percent = (share: number): string => `${(100 * share).toFixed(2)} %`;

/** Returns the successful requests of a log, in the order of their times. */
function readLog(name: string): { host: string; url: string; at: number }[] {
  const bytes = readFileSync(dataFile(name));
  const lines = String(name.endsWith('.gz') ? gunzipSync(bytes) : bytes)
    .trim()
    .split('\n');
  const columns = lines[0]?.split('\t') ?? [];
  const rows = lines.flatMap((line) => {
    if (columns.length > 1) {
      const { host, url, time, response } = Object.fromEntries(
        line.split('\t').map((value, at) => [columns[at], value]),
      );
      return response === '200' || response === '304' ? { host, url, at: 1000 * time } : [];
    }
    const [, host, day, time, url] =
      /^(\S+) .*?\[([^:]+):(\S+) .*?"GET (\S+) .*?" (?:200|304) /.exec(line) ?? [];
    return host ? { host, url, at: Date.parse(`${day} ${time} GMT`) } : [];
  });
  return rows.sort((a, b) => a.at - b.at);
}

/** Returns the further requests at the origin, as a share of the hits of a cache that removes all cookies unasked. */
async function priceOf(name: string, file: string, seconds: number): Promise<number> {
  const rows = readLog(file);
  const toml = `lifetime = "${seconds}s"\nkey.cookies = []\nnormalise.dropParameters = ["utm_*"]`;
  const crowd = await Crowd.start(toml, ({ path }) => ({
    body: path,
    headers: { 'content-type': 'text/plain' },
  }));
  const expiries = new Map<string, number>();
  const plain = { hits: 0, origin: 0 };
  for (const { host, url, at } of rows) {
    crowd.now = at - (rows[0]?.at ?? 0);
    if ((await crowd.get(crowd.visitor(host), url)).status !== 200) continue;
    const { key, isAmbiguous } = crowd.under.edge.core.resolver.resolve('site.test', url);
    const isHit = !isAmbiguous && at < (expiries.get(key) ?? 0);
    if (!isHit) expiries.set(key, at + 1000 * seconds);
    plain[isHit ? 'hits' : 'origin'] += 1;
  }
  await crowd.under.close();
  const { origin, checks } = crowd.counts;
  const further = origin - plain.origin;
  say(
    name,
    `${seconds} s`,
    `${plain.hits} hits of ${rows.length}`,
    `price ${percent(further / plain.hits)}`,
    `of it checks ${percent(checks / plain.hits)}`,
    `origin +${percent(further / plain.origin)}`,
  );
  return further / plain.hits;
}

export async function run({ cases, flags }: BenchOptions): Promise<BenchResult> {
  const wants = (name: string) => cases.length === 0 || cases.includes(name);
  const scenarios = { ...(wants('healthy') && HEALTHY), ...(wants('mistakes') && MISTAKES) };
  for (const [name, scenario] of Object.entries(scenarios)) {
    const cells: string[] = [];
    for (let seed = 1; seed <= Number(flags.seeds ?? 3); seed += 1) {
      const {
        problems: [problem],
        requests,
        hits,
        checks,
      } = await play(scenario, name in HEALTHY ? 10_000 : 30_000, { seed });
      cells.push(
        problem ? `${requests}: ${problem.what.split(' that ')[1]}` : `no alarm, ${checks}/${hits} checked`,
      );
    }
    const [trial] = (await play(scenario, 500, { isTrial: true })).trials;
    say(name, ...cells, `trial: ${trial?.verdict}`, trial?.findings[0]?.what ?? '');
  }
  const runs: number[] = [];
  for (const [name, file] of Object.entries(LOGS))
    for (const seconds of wants(name) ? [600, 86_400] : [])
      runs.push(100 * (await priceOf(name, file, seconds)));
  const ours = Math.max(0, ...runs);
  return { name: 'checks', unit: '% of the hits', ours, peer: 100, ratio: ours / 100, runs };
}
