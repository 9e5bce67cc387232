import { fchmodSync, fstatSync } from 'node:fs';
import { PresageError } from '../../protocol/core/errors.ts';

/** The parts of `process` that commands use. Tests substitute their own. */
export interface CommandIo {
  readonly stdin: AsyncIterable<Uint8Array>;
  readonly stdout: NodeJS.WritableStream & { readonly fd?: number };
  readonly stderr: NodeJS.WritableStream;
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly cwd: string;
}

export const processIo = (): CommandIo => ({
  stdin: process.stdin,
  stdout: process.stdout,
  stderr: process.stderr,
  env: process.env,
  cwd: process.cwd(),
});

/** Call it before a command makes a secret. If a shell has redirected the output to a file, other users could read that. */
export function keepOutputPrivate({ stdout: { fd } }: CommandIo): void {
  const output = fd === undefined ? undefined : fstatSync(fd);
  if (fd === undefined || !output?.isFile() || (output.mode & 0o077) === 0) return;
  try {
    fchmodSync(fd, 0o600);
  } catch (error) {
    const remedy = 'Delete that file, run `umask 077`, and repeat the command.';
    const message = 'the output has a secret, and goes to a file of another user that others can read';
    throw new PresageError('CONFIG_INVALID', message, { remedy }, error);
  }
}

export type TableCell = string | number | boolean | null | undefined;

/** Formats a table. A title that starts with `>` right-aligns its column. Escapes control characters in cells. */
export function table(titles: readonly string[], rows: readonly (readonly TableCell[])[]): string {
  const columns = titles.map((title) => ({
    title: title.replace(/^>/, ''),
    right: title.startsWith('>'),
  }));
  const cells = rows.map((row) => columns.map((_, index) => printable(show(row[index]))));
  const widths = columns.map(({ title }, index) =>
    Math.max(title.length, ...cells.map((row) => row[index]?.length ?? 0)),
  );
  const line = (row: readonly string[]) =>
    columns
      .map(({ right }, index) => {
        const text = row[index] ?? '';
        return right ? text.padStart(widths[index] ?? 0) : text.padEnd(widths[index] ?? 0);
      })
      .join('  ')
      .trimEnd();
  return [line(columns.map(({ title }) => title)), ...cells.map(line)].join('\n');
}

/** Formats names and values in two aligned columns. */
export function fields(rows: readonly (readonly [name: string, value: TableCell])[]): string {
  const width = Math.max(...rows.map(([name]) => name.length));
  return rows.map(([name, value]) => `${name.padEnd(width)}  ${printable(show(value))}`.trimEnd()).join('\n');
}

const show = (cell: TableCell): string =>
  typeof cell === 'boolean' ? (cell ? 'yes' : 'no') : String(cell ?? '-');

/** Escapes control characters, so that text from clients cannot manipulate the operator's terminal. */
export const printable = (text: string): string =>
  // biome-ignore lint/suspicious/noControlCharactersInRegex: the pattern finds them to escape them
  text.replace(/[\u0000-\u001f\u007f-\u009f\u202a-\u202e\u2066-\u2069]/g, (c) => {
    const code = c.charCodeAt(0).toString(16).padStart(4, '0');
    return `\\u${code}`;
  });

/** Returns JSON that is safe for a terminal. `JSON.stringify` leaves some control characters as they are. */
export const jsonText = (value: unknown): string => printable(JSON.stringify(value));

/** Formats a number with its noun, such as `1 copy` or `1,200 responses`. */
export const counted = (count: number, noun: string, plural = `${noun}s`): string =>
  `${count.toLocaleString('en')} ${count === 1 ? noun : plural}`;

/** Formats a size, such as `1.50 MiB`. */
export function bytes(amount: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let value = amount;
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${unit === 0 ? value : value.toFixed(value < 10 ? 2 : value < 100 ? 1 : 0)} ${units[unit]}`;
}

/** Formats a number with two decimals below 10, one below 100, and none from 100 on or for integers. */
export function decimal(value: number | null): string {
  if (value === null) return '-';
  const isWhole = Math.abs(value) >= 100 || Number.isInteger(value);
  return isWhole ? String(Math.round(value)) : value.toFixed(Math.abs(value) < 10 ? 2 : 1);
}

export const percent = (share: number | null): string =>
  share !== null && Number.isFinite(share) ? `${(share * 100).toFixed(1)} %` : '-';

/** Formats Unix ms, such as `2026-11-23 05:30:00Z`. Returns `null` for a missing or invalid time. */
export const instant = (ms: number | null): string | null =>
  ms === null || !Number.isFinite(ms) || Math.abs(ms) > 8.64e15
    ? null
    : new Date(ms)
        .toISOString()
        .replace('T', ' ')
        .replace(/\.\d+Z$/, 'Z');

/** Formats a duration in at most two units, such as `3 d 4 h`, `12 min` or `120 ms`. */
export function span(ms: number): string {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  const seconds = Math.floor(ms / 1000);
  const parts: [number, string][] = [
    [Math.floor(seconds / 86_400), 'd'],
    [Math.floor(seconds / 3600) % 24, 'h'],
    [Math.floor(seconds / 60) % 60, 'min'],
    [seconds % 60, 's'],
  ];
  const first = parts.findIndex(([value]) => value > 0);
  return parts
    .slice(first, first + 2)
    .filter(([value]) => value > 0)
    .map(([value, unit]) => `${value} ${unit}`)
    .join(' ');
}
