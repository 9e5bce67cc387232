import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { parseDuration } from '../../node/config/units.ts';
import { table } from '../../node/platform/terminal.ts';
import { VERSION } from '../../node/platform/version.ts';
import { CLIENTS, Clients } from './clients.ts';
import { startControl } from './control.ts';
import { disrupt } from './disruptions.ts';
import { queryDns } from './dns.ts';
import { Journal, total } from './journal.ts';
import { clockTime, page } from './page.ts';
import { POPS, Pops } from './pops.ts';
import { Purges } from './purges.ts';
import { type Sample, Sampler } from './sampler.ts';
import { RESOURCES, Site } from './site.ts';
import { judge, whole } from './verdict.ts';

/** Interval between measurements of the heaps. Each costs a full garbage collection in every thread. */
const HEAP_MS = 150_000;
const EXIT_CODES = { passed: 0, failed: 1, incomplete: 130 };

const options = readOptions();
const journal = new Journal(options.out);
const samples: Sample[] = [];
const sampleMs = Math.max(5_000, options.durationMs / 360);
const conditions =
  `Presage ${VERSION}, Node.js ${process.versions.node}, ${new Date().toUTCString()}. ${POPS.length} PoPs, the origin ` +
  `and ${options.clients} clients (TLS, HTTP/1.1 and HTTP/2) share ${availableParallelism()} cores with the control, an nginx with one client. ` +
  `The clients request ${whole(RESOURCES)} URLs, and ${100 * options.unique} % new ones. An epoch lasts ${options.epoch}.`;
let purges: Purges | undefined;

for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => finish(false));
// A fault of the test itself fails the verdict, but does not end a long run.
process.on('uncaughtException', recordBug);
for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined);
console.error(
  `${conditions}\nWriting to ${options.out}. Ctrl-C or \`kill ${process.pid}\` ends the run with a report.`,
);
await run().then(() => finish(true), recordBug);
finish(false);

function readOptions() {
  const command: Command = new Command('npm run soak --')
    .description('Run a cluster under full load with purges and faults, and judge the result')
    .option('--duration <DURATION>', 'Length of the run, such as 3m', '2h')
    .option('--clients <N>', 'Number of concurrent clients', String(CLIENTS))
    .option('--epoch <DURATION>', 'How often the PoPs plan', '30s')
    .option('--unique <SHARE>', 'Share of requests for URLs that never recur, 0 to 1', '0')
    .option('--out <DIR>', 'Directory for the report, samples and logs (default: a new one in .soak)')
    .option('--json', 'Print the verdict as JSON');
  const {
    duration,
    clients,
    epoch,
    unique,
    json,
    out = join('.soak', new Date().toISOString().replaceAll(':', '')),
  } = command.parse().opts();
  const refuse = (message: string) => command.error(`error: ${message}`, { exitCode: 2 });
  if (!/^[1-9]\d{0,3}$/.test(clients)) refuse('--clients: expected a number from 1 to 9999');
  if (!(unique >= 0 && unique <= 1)) refuse('--unique: expected a number from 0 to 1');
  if (existsSync(join(out, 'samples.jsonl'))) refuse(`--out: ${out} contains another run`);
  try {
    return {
      durationMs: parseDuration(duration),
      clients: Number(clients),
      epoch,
      unique: Number(unique),
      out: resolve(out),
      json,
    };
  } catch (error) {
    return refuse(`--duration: ${(error as Error).message}`);
  }
}

async function run(): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'presage-soak-'));
  // The daemons are killed by an earlier listener of this event.
  process.on('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 5 }));
  const control = await startControl();
  const site = new Site();
  const pops = await Pops.start(
    {
      directory,
      origin: await site.listen(),
      heapMs: Math.min(HEAP_MS, options.durationMs / 6),
      epoch: options.epoch,
    },
    journal,
  );
  journal.begin();
  purges = new Purges(site, pops, journal);
  const clients = new Clients((pop) => pops.at(pop).ready.http ?? '', purges, journal, options.unique);
  const soak = { site, pops, purges, clients, journal };
  await Promise.race([
    disrupt(soak, options.durationMs / 1000),
    observe(new Sampler(soak, control)),
    purges.run(),
    queryDns(pops, journal),
    ...Array.from({ length: options.clients }, () => clients.run()),
  ]);
}

async function observe(sampler: Sampler): Promise<never> {
  const shown = new Set<object>();
  for (;;) {
    await sleep(sampleMs);
    const sample = await sampler.take();
    samples.push(sample);
    console.error(progressLine(sample));
    for (const { cause, first } of journal.failures) {
      if (cause === undefined && !shown.has(first))
        console.error(
          `  unexplained: ${first.source}, pop${first.pop ?? 's'}: ${first.kind} ${first.detail?.slice(0, 300) ?? ''}`,
        );
      shown.add(first);
    }
    if (samples.length % 6 === 0) writeReport(false);
  }
}

function progressLine(sample: Sample): string {
  const { at, seconds, responses, controlResponses, hits, p99Ms, isDisrupted } = sample;
  const [pop] = sample.pops;
  const { failures, disruptions } = journal;
  return [
    clockTime(at).padStart(5),
    `${whole(responses / seconds).padStart(6)}/s`,
    `control ${whole(controlResponses / seconds).padStart(5)}/s`,
    `hits ${((100 * hits) / responses || 0).toFixed(1)} %`,
    `p99 ${whole(p99Ms).padStart(4)} ms`,
    `pop0 heap ${pop?.heap?.toFixed(1) ?? '?'}, resident ${pop?.resident.toFixed(0) ?? '?'} MiB`,
    `errors ${total(failures)} (${total(failures.filter(({ cause }) => !cause))} unexplained)`,
    ...(isDisrupted ? [disruptions.at(-1)?.kind] : []),
  ].join('  ');
}

function recordBug(error: Error): void {
  console.error(error);
  journal.fail({
    source: 'operator',
    kind: 'soak test failed',
    pop: undefined,
    since: journal.now(),
    detail: String(error.stack),
  });
}

function writeReport(isComplete: boolean) {
  const { disruptions, failures } = journal;
  const facts = { seconds: journal.now(), isComplete, purges: purges?.count ?? 0, disruptions, failures };
  const verdict = judge({ ...facts, samples });
  const report = { ...verdict, conditions, ...facts };
  writeFileSync(join(options.out, 'verdict.json'), JSON.stringify(report, null, 2));
  writeFileSync(join(options.out, 'report.html'), page({ ...facts, samples }, verdict, conditions));
  return report;
}

/** Reports and exits without yielding, because Ctrl-C also stops the daemons, which would cause further errors. */
function finish(isComplete: boolean): never {
  const report = writeReport(isComplete);
  const checks = table(
    ['check', 'result', 'evidence'],
    report.checks.map(({ name, result, evidence }) => [name, result, evidence]),
  );
  const text = `\n${checks}\n\nSoak test ${report.result}: ${join(options.out, 'report.html')}`;
  console.log(options.json ? JSON.stringify(report) : text);
  process.exit(EXIT_CODES[report.result]);
}
