import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { table } from '../../node/platform/terminal.ts';
import { http, scratch, startDaemon } from '../e2e/daemon.ts';
import { FileOrigin } from '../support/file-origin.ts';
import type { BenchOptions, BenchResult } from './bench.ts';
import { byWrk } from './http-load.ts';
import { median } from './statistics.ts';

export const USAGE = `npm run bench -- redirects [--runs N] [--json]
Measures the processor time of a hit in two real daemons, with 10 and with 10,000 redirects. Needs wrk.`;
export const FLAGS = { runs: 'Runs of two seconds for each case and daemon; default 5' };

const PAGE = '/blog/2027/post';
/** The conditions of redirects, as sites have them after a move. Most share their start with `PAGE`. */
const FORMS = [
  'path = ["/blog/2027/post-N"]',
  'path = ["/blog/N/*"]',
  'path = ["/blog/*/post-N.html"]',
  'path = ["/*/tag-N/*"]',
  'path = ["/"], query = ["p=N"]',
];
/** Each request has a target of its own, so no result of the rules can be remembered for it. */
const UNIQUE = `n = os.time() % 1e5 * 1e7
request = function() n = n + 1; return wrk.format(nil, wrk.path .. "?utm_id=" .. n) end`;

function configOf(origin: string, redirects: number): string {
  const rules = Array.from({ length: redirects }, (_, at) =>
    `{ ${FORMS[at % FORMS.length]}, respond = 301, location = "/new/N" }`.replaceAll('N', String(at)),
  );
  // A spot check is no hit, and this origin knows no URL with a query.
  return `[[sites]]\nid = "blog"\nhosts = ["*"]\norigin = "${origin}"\nspotChecks = false\nnormalise.dropParameters = ["utm_*"]\nrules = [${rules.join(',\n')}]\n`;
}

export async function run({ json, flags }: BenchOptions): Promise<BenchResult> {
  const cleanups: (() => unknown)[] = [];
  const directory = scratch((remove) => cleanups.push(remove));
  const origin = new FileOrigin();
  try {
    const originUrl = await origin.listen();
    for (const path of [PAGE, '/']) origin.put(path, Buffer.alloc(1_024));
    const start = async (redirects: number) => {
      const config = join(directory, `${redirects}.toml`);
      writeFileSync(config, configOf(originUrl, redirects));
      const daemon = await startDaemon(join(directory, String(redirects)), ['--config', config]);
      cleanups.unshift(() => daemon.stop('SIGKILL'));
      const url = daemon.ready.http ?? '';
      const { headers } = await http({ url: `${url}/?p=${redirects - 1}` });
      if (headers.location !== `/new/${redirects - 1}?p=${redirects - 1}`)
        throw new Error('the last redirect does not work');
      return { process: daemon.process, url };
    };
    const servers = [await start(10), await start(10_000)];
    const script = join(directory, 'unique.lua');
    writeFileSync(script, UNIQUE);
    const cases = [
      { name: 'one page', path: PAGE },
      { name: 'a page with ever new parameters', path: PAGE, script },
      { name: 'the page that has redirects by parameter', path: '/' },
    ];
    const rows = [];
    for (const { name, path, script } of cases) {
      const times = servers.map((): number[] => []);
      for (let round = 0; round <= Number(flags.runs ?? 5); round += 1)
        for (const [at, server] of servers.entries()) {
          const { ratePerCpu } = await byWrk(server, path, [], script);
          const { headers } = await http({ url: `${server.url}${path}?utm_id=${round}` });
          if (!String(headers['cache-status']).includes('; hit')) throw new Error(`${name} is no hit`);
          // The first round warms up.
          if (round > 0) times[at]?.push(Math.round(1e7 / ratePerCpu) / 10);
        }
      const [few = 0, many = 0] = times.map(median);
      rows.push({ name, few, many, ratio: many / few, runs: times[1] ?? [] });
    }
    const shown = rows.map(({ name, few, many, ratio }) => [
      name,
      `${few} µs`,
      `${many} µs`,
      ratio.toFixed(2),
    ]);
    if (!json) process.stdout.write(`${table(['hits on', '10 redirects', '10,000', 'ratio'], shown)}\n`);
    const { few, many, ratio, runs } = rows.reduce((worst, row) => (row.ratio > worst.ratio ? row : worst));
    return { name: 'redirects', unit: 'µs for a hit', ours: many, peer: few, ratio, runs, rows };
  } finally {
    for (const cleanup of cleanups) await cleanup();
    origin.close();
  }
}
