import { cacheStatusOf, type Event, type Exchange, type Fetch, type History } from './history.ts';
import { inMib, inSeconds, type Violation } from './oracles/evidence.ts';
import { KIB, MIB } from './plot.ts';

/** Maximum number of lines about requests and events. */
const LINES_MAX = 40;

interface Line {
  readonly at: number;
  readonly text: string;
  /** Lines of one kind that follow each other are told once. */
  readonly kind?: string;
}

/** Tells a violation with what has led to it, in the order of time. */
export function storyOf(history: History, { oracle, what, detail, path, exchange }: Violation): string {
  const { seed, setup, files } = history.plot;
  const isFew = history.exchanges.length <= LINES_MAX / 4 || oracle === 'waiting';
  const isTold = (one: { readonly path: string }) => isFew || path === undefined || one.path === path;
  const exchanges = history.exchanges.filter(isTold);
  const lines = shortened(
    [
      ...exchanges.map((one) => lineOfExchange(one, one === exchange)),
      ...history.fetches.filter(isTold).map(lineOfFetch),
      ...history.events.map(lineOfEvent),
    ].sort((a, b) => a.at - b.at),
  );
  const told = files.flatMap((file, index) =>
    exchanges.some((one) => one.file === file)
      ? [`  file ${index}: ${plainly({ ...file, size: sizeOf(file.size) })}`]
      : [],
  );
  const title = `seed ${seed}, ${oracle}: ${what}${detail && `: ${detail}`}`;
  return `${[title, `  setup: ${plainly(setup)}`, ...told, ...lines].join('\n')}\n`;
}

function shortened(lines: readonly Line[]): string[] {
  const groups: Line[][] = [];
  for (const line of lines) {
    const last = groups.at(-1);
    if (line.kind !== undefined && last?.[0]?.kind === line.kind) last.push(line);
    else groups.push([line]);
  }
  const texts = groups.flatMap(([first, ...rest]) => [
    `  ${inSeconds(first!.at).padStart(9)}  ${first!.text}`,
    ...(rest.length > 0
      ? [`${' '.repeat(17)}and ${rest.length} like it, until ${inSeconds(rest.at(-1)!.at)}`]
      : []),
  ]);
  const marked = texts.findIndex((text) => text.endsWith(MARK));
  const isKept = (at: number) =>
    at < LINES_MAX / 2 || Math.abs(at - Math.max(marked, LINES_MAX * 0.75)) < LINES_MAX / 4;
  return texts.flatMap((text, at) => (isKept(at) ? [text] : isKept(at - 1) ? ['  …'] : []));
}

const MARK = '  <--';

function lineOfExchange(exchange: Exchange, isMarked: boolean): Line {
  const { visit, read, address, path, head, runs, ending = 'stuck', start, end, condition } = exchange;
  const asked = [
    `${visit.person}${visit.extra ? ` with ${visit.extra}` : ''} (${address}) at PoP ${visit.pop}:`,
    `${read.method ?? 'GET'} ${path}`,
    read.range && `from ${sizeOf(read.range.start)}${read.range.end ? ` to ${sizeOf(read.range.end)}` : ''}`,
    condition && `${read.condition} ${condition}`,
    visit.bytesPerMs < 10_000 && `at ${visit.bytesPerMs} kB/s`,
    read.pause && `pausing ${inSeconds(read.pause.ms)} after ${sizeOf(read.pause.afterBytes)}`,
  ];
  const got = [
    head &&
      `${head.status} at ${inSeconds(head.at)} (${cacheStatusOf(exchange).replace(/^.*?(?:; |$)/, '')})`,
    ...runs
      .slice(0, 4)
      .map(({ bytes, editions }) => `${sizeOf(bytes)} of ${editions[0]?.name ?? 'no edition'}`),
    `${ending} at ${inSeconds(end)}`,
  ];
  const text = `${asked.filter(Boolean).join(' ')} → ${got.filter(Boolean).join(', ')}`;
  const kind = [visit.client, visit.reads.indexOf(read), head?.status, ending].join();
  return isMarked ? { at: start, text: text + MARK } : { at: start, text, kind };
}

function lineOfFetch(fetch: Fetch): Line {
  const { pop, server, method, path, headers, person, isBackground, status, edition, bytes, length, fault } =
    fetch;
  const asked = [
    `  PoP ${pop} asks ${server} ${isBackground ? 'by itself' : `as ${person}`}: ${method} ${path}`,
    headers.range && `from ${sizeOf(fetch.offset)}`,
    ...['if-range', 'if-none-match', 'if-modified-since'].map(
      (name) => headers[name] && `${name} ${headers[name]}`,
    ),
  ];
  const sent = [
    `${status}`,
    length > 0 && `${sizeOf(bytes)}${bytes < length ? ` of ${sizeOf(length)}` : ''} of ${edition?.name}`,
    fault,
    `until ${inSeconds(fetch.end)}`,
  ];
  const text = `${asked.filter(Boolean).join(' ')} → ${sent.filter(Boolean).join(', ')}`;
  const isPlain = bytes === length && length <= MIB;
  return {
    at: fetch.start,
    text,
    ...(isPlain && { kind: [pop, server, person, status, length, edition?.name].join() }),
  };
}

const lineOfEvent = ({ action: { type, ...rest }, start, end }: Event): Line => ({
  at: start,
  text: `${type.toUpperCase()} ${plainly({ ...rest, atMs: undefined })}${end > start ? `, until ${inSeconds(end)}` : ''}`,
});

const sizeOf = (bytes: number): string =>
  bytes >= MIB ? inMib(bytes) : bytes >= KIB ? `${Math.round(bytes / KIB)} KiB` : `${bytes} B`;

const plainly = (value: object): string =>
  JSON.stringify(value).slice(1, -1).replaceAll('"', '').replaceAll(':', ' ').replaceAll(',', ', ');
