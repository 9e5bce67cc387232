import { createReadStream, existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { codeOf, PresageError } from '../../protocol/core/errors.ts';
import { ListReader, type NamedFile, WITHOUT_SCHEME } from '../../protocol/replication/preload/list.ts';
import type { RpcCaller } from '../admin/rpc/client.ts';
import type { Call, Result } from '../admin/rpc/methods/methods.ts';
import {
  BATCH_MAX,
  preloadCancel,
  preloadFiles,
  preloadList,
  preloadStart,
} from '../admin/rpc/methods/preload.ts';
import { loadingText, progressText } from '../admin/rpc/results/preload.ts';
import type { PreloadProgress } from '../admin/rpc/results/preload-progress.ts';
import { unreadable } from '../config/unreadable.ts';
import { linesOf } from '../ingest/logs/lines.ts';
import { bytes, type CommandIo, jsonText, printable } from '../platform/terminal.ts';
import type { DaemonOptions } from './daemon-options.ts';
import { ask } from './pop-client.ts';

/** Files sent in one call. They fit into a request even if their URLs have the maximum length. */
const BATCH = 900;
/** Time limit for reading an index and for asking the origin, ms. */
const START_MS = 30 * 60_000;
const POLL_MS = 500;
/** Least time between two lines of progress outside a terminal, ms. */
const LINE_MS = 5_000;

export interface WaitOptions extends DaemonOptions {
  readonly wait?: boolean;
  readonly timeout?: number;
}

export interface StartOptions extends WaitOptions {
  readonly base?: string;
  readonly at?: number;
  readonly region?: string;
  readonly keep: number;
  readonly segments?: boolean;
  readonly dryRun?: boolean;
  readonly force?: boolean;
}

/** Starts a preload of a file, of standard input (`-`), or of a URL, an image or a model. Returns the exit code. */
export async function start(
  client: RpcCaller,
  source: string,
  options: StartOptions,
  io: CommandIo,
): Promise<number> {
  const { at, region, keep: keepMs, segments, dryRun, force } = options;
  const isIndex =
    /^https?:\/\//i.test(source) || (WITHOUT_SCHEME.test(source) && !existsSync(resolve(io.cwd, source)));
  const list = isIndex ? { index: source } : await upload(client, source, options, io);
  const result = await client.call(
    'release.start',
    { ...list, at, region, keepMs, segments, dryRun, force },
    { timeoutMs: START_MS },
  );
  const waits = options.wait && result.started;
  // With --json, the output is one object.
  if (!options.json) io.stdout.write(`${preloadStart.print?.(result)}\n`);
  else if (!waits) io.stdout.write(`${jsonText(result)}\n`);
  if (waits) return show(client, result.id, options, io);
  if (!dryRun) return result.started ? 0 : 1;
  const isFeasible = result.pops.every(({ verdict }) => verdict === 'in-time' || verdict === 'drained');
  return isFeasible && result.failing === 0 ? 0 : 1;
}

async function upload(
  client: RpcCaller,
  source: string,
  { base, api }: StartOptions,
  io: CommandIo,
): Promise<Pick<Call<'release.start'>, 'draft' | 'files'>> {
  const reader = new ListReader(`${source}:`, base);
  let draft: string | undefined;
  let files: NamedFile[] = [];
  try {
    for await (const lines of linesOf(
      source === '-' ? io.stdin : createReadStream(resolve(io.cwd, source)),
      'written',
    )) {
      for (const file of lines.flatMap((line) => reader.read(line) ?? [])) {
        if (files.push(file) < (api ? BATCH_MAX + 1 : BATCH)) continue;
        ({ draft } = await client.call('release.upload', { draft, files }));
        files = [];
      }
    }
  } catch (error) {
    throw error instanceof PresageError ? error : unreadable(source, error);
  }
  return { draft, files };
}

/** Prints the state of a preload, with `wait` once it is settled. Returns the exit code. */
export async function show(
  client: RpcCaller,
  id: string,
  options: WaitOptions,
  io: CommandIo,
): Promise<number> {
  let progress = await client.call('release.show', { id });
  if (options.wait) progress = await settled(client, progress, options, io);
  io.stdout.write(`${options.json ? jsonText(progress) : progressText(progress)}\n`);
  return !options.wait || progress.state === 'confirmed' ? 0 : 1;
}

/** Waits until the timeout, or else until a deadline that is still ahead. A restart of the daemon does not end the wait. */
async function settled(
  client: RpcCaller,
  first: PreloadProgress,
  options: WaitOptions,
  io: CommandIo,
): Promise<PreloadProgress> {
  const { id, at, until } = first;
  const deadline = at !== null && at > Date.now() ? at : until;
  const endsAt = options.timeout === undefined ? deadline : Date.now() + options.timeout;
  const status = new StatusLine(io, options.json !== true);
  let progress = first;
  while (progress.state === 'copying' && Date.now() < endsAt) {
    status.show(lineOf(progress));
    await sleep(POLL_MS);
    try {
      progress = await client.call('release.show', { id });
    } catch (error) {
      if (
        !['RPC_UNREACHABLE', 'CLUSTER_UNREACHABLE', 'ASK_TIMEOUT', 'ACTOR_STOPPED', 'CANCELLED'].includes(
          codeOf(error),
        )
      )
        throw error;
      const pops = progress.pops.map((pop) => ({ ...pop, state: 'unreachable' as const, proof: null }));
      progress = { ...progress, pops };
    }
  }
  status.end();
  return progress;
}

/** Maximum number of PoPs in a line of progress. */
const SHOWN_MAX = 4;

function lineOf({ pops, problems, loading = [] }: PreloadProgress): string {
  const open = pops.filter(({ state }) => state !== 'confirmed');
  const details = open
    .slice(0, SHOWN_MAX)
    .map(
      (pop) =>
        `${pop.name} ${pop.state === 'copying' ? `${pop.held}/${pop.files} (${bytes(pop.bytes)})` : pop.state}`,
    );
  const problem = problems[0] ? `; ${problems[0].reason}: ${problems[0].url}` : '';
  const [slowest] = loading.toSorted((a, b) => b.leftMs - a.leftMs);
  const last = slowest ? `; ${loadingText(slowest)}` : '';
  return `${pops.length - open.length} of ${pops.length} confirmed: ${details.join(', ')}${problem}${last}`;
}

/** Shows progress on standard error: in one line that it overwrites in a terminal, and otherwise now and then. */
class StatusLine {
  readonly #stream: NodeJS.WritableStream & { readonly isTTY?: boolean; readonly columns?: number };
  readonly #isWanted: boolean;
  #last = '';
  #shownAt = Number.NEGATIVE_INFINITY;

  constructor({ stderr }: CommandIo, isWanted: boolean) {
    this.#stream = stderr;
    this.#isWanted = isWanted;
  }

  show(text: string): void {
    const { isTTY, columns } = this.#stream;
    if (!this.#isWanted || text === this.#last || (!isTTY && performance.now() - this.#shownAt < LINE_MS))
      return;
    this.#last = text;
    this.#shownAt = performance.now();
    this.#stream.write(
      isTTY ? `\r\u001b[K${printable(text).slice(0, (columns || 80) - 1)}` : `${printable(text)}\n`,
    );
  }

  end(): void {
    if (this.#stream.isTTY && this.#last) this.#stream.write('\r\u001b[K');
  }
}

export async function list(options: DaemonOptions, io: CommandIo): Promise<void> {
  await ask(io, options, 'release.list', {}, preloadList.print ?? jsonText);
}

export async function cancel(id: string, options: DaemonOptions, io: CommandIo): Promise<void> {
  await ask(io, options, 'release.cancel', { id }, preloadCancel.print ?? jsonText);
}

/** Prints the files of a preload in the format of `sha256sum`, or as one JSON object per line. */
export async function files(
  client: RpcCaller,
  id: string,
  options: DaemonOptions,
  io: CommandIo,
): Promise<void> {
  for (let cursor: number | null = 0; cursor !== null;) {
    const part: Result<'release.files'> = await client.call('release.files', { id, cursor });
    const text = options.json ? part.files.map(jsonText).join('\n') : preloadFiles.print?.(part);
    if (text) io.stdout.write(`${text}\n`);
    cursor = part.next;
  }
}
