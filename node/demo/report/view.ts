import type { HeldPromise } from './promises.ts';
import type { Report } from './report.ts';

/** A snapshot for the live view. */
export interface Progress {
  readonly phase: string;
  /** Share of the load that has been played, 0 … 1. */
  readonly done: number;
  /** Unix ms of demand time; absent before the load begins. */
  readonly demandAt?: number;
  readonly pops: readonly PopProgress[];
  readonly originBytes: number;
}

export interface PopProgress {
  readonly name: string;
  readonly up: boolean;
  readonly requests: number;
  readonly hits: number;
  readonly mirrored: number;
  readonly mirroredBytes: number;
  readonly speculative: number;
}

/** The output of the live view. This is standard error, because standard output is reserved for the report. */
export interface Screen {
  write(text: string): void;
  readonly isTTY: boolean;
  readonly columns?: number;
}

const REDRAW_MS = 250;
const LINE_MS = 10_000;
const BAR_CELLS = 30;
/** Default width of the terminal. */
const COLUMNS = 120;

/** Shows progress: redrawn in place on a terminal, otherwise as one line every `LINE_MS`. */
export class View {
  readonly #screen: Screen;
  readonly #progress: () => Progress;
  readonly #began = Date.now();
  #timer: NodeJS.Timeout | undefined;
  #drawn = 0;
  #phase = '';

  constructor(dependencies: { readonly screen: Screen; readonly progress: () => Progress }) {
    this.#screen = dependencies.screen;
    this.#progress = dependencies.progress;
  }

  start(): void {
    this.#timer = setInterval(() => this.#draw(), this.#screen.isTTY ? REDRAW_MS : LINE_MS);
    this.#draw();
  }

  /** Prints a permanent line with the elapsed time. */
  print(text: string): void {
    this.#erase();
    this.#screen.write(`${this.#clock()} ${text}\n`);
  }

  stop(): void {
    clearInterval(this.#timer);
    this.#timer = undefined;
    this.#erase();
  }

  #draw(): void {
    const progress = this.#progress();
    if (this.#screen.isTTY) {
      const lines = frame(progress).map((line) => line.slice(0, (this.#screen.columns || COLUMNS) - 1));
      this.#erase();
      this.#screen.write(`${lines.join('\n')}\n`);
      this.#drawn = lines.length;
    } else if (progress.phase !== this.#phase || progress.done > 0) {
      this.#phase = progress.phase;
      this.#screen.write(`${this.#clock()} ${line(progress)}\n`);
    }
  }

  #erase(): void {
    if (this.#drawn > 0) this.#screen.write(`\x1b[${this.#drawn}A\x1b[J`);
    this.#drawn = 0;
  }

  #clock(): string {
    const seconds = Math.round((Date.now() - this.#began) / 1000);
    return `${String(Math.floor(seconds / 60)).padStart(2)}:${String(seconds % 60).padStart(2, '0')}`;
  }
}

/** Formats progress for a terminal: a bar, then one row per PoP. */
export function frame(progress: Progress): string[] {
  const filled = Math.round(Math.min(1, progress.done) * BAR_CELLS);
  const demand =
    progress.demandAt === undefined
      ? ''
      : `  demand clock ${new Date(progress.demandAt).toISOString().slice(0, 16)}`;
  return [
    `${progress.phase}  [${'='.repeat(filled)}${' '.repeat(BAR_CELLS - filled)}]${demand}`,
    `${'PoP'.padEnd(14)}${'requests'.padStart(10)}${'hits'.padStart(8)}${'mirrored'.padStart(10)}${'speculative'.padStart(16)}${'MB'.padStart(8)}`,
    ...progress.pops.map(
      (pop) =>
        `${(pop.up ? pop.name : `${pop.name} down`).padEnd(14)}${String(pop.requests).padStart(10)}${hitShare(pop).padStart(8)}${String(pop.mirrored).padStart(10)}${String(pop.speculative).padStart(16)}${megabytes(pop.mirroredBytes).padStart(8)}`,
    ),
    `origin sent ${megabytes(progress.originBytes)} MB`,
  ];
}

/** Formats progress as one line, for logs. */
export function line(progress: Progress): string {
  const total = progress.pops.reduce(
    (sum, pop) => ({
      requests: sum.requests + pop.requests,
      hits: sum.hits + pop.hits,
      mirrored: sum.mirrored + pop.mirrored,
    }),
    { requests: 0, hits: 0, mirrored: 0 },
  );
  return `${progress.phase}: ${Math.round(100 * progress.done)} %, ${total.requests} requests, ${hitShare(total)} hits, ${total.mirrored} mirrored, origin ${megabytes(progress.originBytes)} MB`;
}

const hitShare = ({ requests, hits }: { requests: number; hits: number }): string =>
  requests === 0 ? '-' : `${((100 * hits) / requests).toFixed(1)} %`;
const megabytes = (bytes: number): string => (bytes / 1e6).toFixed(1);
const percent = (share: number): string => `${(100 * share).toFixed(2)} %`;

/** Formats the report as text. */
export function text(report: Report, promises: readonly HeldPromise[]): string {
  const { baselines, mirrored, firstByteMs: times } = report;
  const unused = report.mirroredBytes === 0 ? 0 : report.unusedMirroredBytes / report.mirroredBytes;
  const rule = (outcome: Report['baselines']['threshold']) =>
    `${outcome.pairs} pairs, ${megabytes(outcome.unusedBytes)} of ${megabytes(outcome.mirroredBytes)} MB unused (k = ${outcome.k}${outcome.sizeLimit === undefined ? '' : `, up to ${outcome.sizeLimit} bytes`})`;
  const skipped = Object.entries(report.skippedLines).map(([reason, count]) => `${count} ${reason}`);
  return [
    `Presage demo: ${report.description}`,
    `${report.pops} PoPs, seed ${report.seed}, ${report.demandHours} h of demand at ${report.speed} times real time, ${report.realSeconds} s in total, ${report.epochs} epochs of ${report.epochMs} ms`,
    ...(skipped.length === 0 ? [] : [`Skipped log lines: ${skipped.join(', ')}`]),
    '',
    `Requests                 ${report.requests} (${report.failedRequests} failed), ${megabytes(report.bytesServed)} MB`,
    `Pairs (resource, PoP)    ${report.pairsRequested} requested`,
    `Mirrored before the first request`,
    `  Presage                ${report.mirroredBeforeFirstRequest} pairs, ${megabytes(report.unusedMirroredBytes)} of ${megabytes(report.mirroredBytes)} MB unused (${percent(unused)}; ${megabytes(mirrored.all.unjudgedBytes)} MB of it mirrored too late to evaluate), ${report.pairsPerMirroredMB} pairs per MB`,
    `    by plan              ${mirrored.plan.beforeFirstRequest} pairs, ${megabytes(mirrored.plan.unusedBytes)} of ${megabytes(mirrored.plan.bytes)} MB unused`,
    `    speculatively        ${mirrored.speculative.beforeFirstRequest} pairs, ${megabytes(mirrored.speculative.unusedBytes)} of ${megabytes(mirrored.speculative.bytes)} MB unused`,
    `  best rule "after k"    ${rule(baselines.threshold)}`,
    `  with a size limit      ${rule(baselines.thresholdSizeLimited)}`,
    `  (both rules chosen in hindsight for the same requests; they act instantly and mirror no more bytes than Presage)`,
    `Stored as home           ${report.homeBeforeFirstRequest} pairs whose first request hit a response fetched for another PoP`,
    `Hit ratio                ${percent(report.hitRatio)}; reactive caches ${percent(report.reactiveHitRatio)}`,
    `Origin                   ${megabytes(report.originBytes)} MB in ${report.originRequests} requests; reactive caches ${megabytes(baselines.reactive.originBytes)} MB, with peers ${megabytes(baselines.reactive.originBytesWithPeers)} MB`,
    `Between PoPs             ${report.peerBytes === null ? 'unknown' : `${megabytes(report.peerBytes)} MB`}`,
    `First byte, ms           mean ${times.all.mean}, p50 ${times.all.p50}, p95 ${times.all.p95}, p99 ${times.all.p99}; hits mean ${times.hits.mean}, misses mean ${times.misses.mean}`,
    `Purge                    ${report.purgeMs === null ? 'not acknowledged by all' : `${report.purgeMs} ms until all PoPs had acknowledged`}`,
    `Decisions                ${report.decisionsNote}`,
    `Distortion               ${report.distortion.note} Requests were sent ${report.distortion.lateMeanMs} ms late on average, ${report.distortion.lateMostMs} at most.`,
    '',
    'Promises',
    ...promises.map(({ name, held, why }) => `  ${held ? 'held  ' : 'BROKEN'} ${name}\n         ${why}`),
  ].join('\n');
}
