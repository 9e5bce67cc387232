import { existsSync } from 'node:fs';
import { type Command, InvalidArgumentError } from 'commander';
import { loadConfig } from '../config/config.ts';
import { meansService, SERVICE, SERVICE_SOURCES } from '../config/implied.ts';
import { parseDuration, parseRate, parseSize } from '../config/units.ts';
import type { CommandIo } from '../platform/terminal.ts';

/** Adds the options of commands that call a PoP, on this machine or with the operator's key. See `pop-client.ts`. */
export function withDaemon(command: Command): Command {
  return withLocalDaemon(command)
    .option('--dir <DIR>', "Operator's directory, to call a PoP from another machine [. or operator]")
    .option('--on <NAME>', 'The PoP that is called then [any that can be reached]')
    .option(
      '--via <HOST[:PORT]>',
      'Address of a PoP for its peers, if none is known. May be repeated',
      repeated,
    );
}

/** Adds the options of commands that call the daemon on this machine. */
export function withLocalDaemon(command: Command): Command {
  return command
    .option('--config <FILE>', 'Configuration file of the daemon')
    .option('--data-dir <DIR>', 'Data directory of the daemon')
    .option('--json', 'Print the result as JSON');
}

export interface DaemonOptions {
  readonly config?: string;
  readonly dataDir?: string;
  readonly json?: boolean;
  readonly dir?: string;
  readonly on?: string;
  readonly via?: readonly string[];
  /** Only preloads have this option. */
  readonly api?: string;
}

/** Returns the data directory that options, environment or configuration file set, or else that of the service. */
export function dataDirOf(options: DaemonOptions, io: CommandIo): string {
  // Other users cannot read the file of the service. The error of their call says so.
  if (meansService(options, io))
    return existsSync(SERVICE.file) ? loadConfig(SERVICE_SOURCES).dataDir : SERVICE.dataDir;
  const flags = options.dataDir === undefined ? {} : { 'data-dir': options.dataDir };
  return loadConfig({ file: options.config, flags, env: io.env, cwd: io.cwd }).dataDir;
}

/** Returns a parser of whole numbers for commander. */
export const integer =
  (min: number, max = Number.MAX_SAFE_INTEGER) =>
  (text: string): number => {
    const value = Number(text);
    if (!Number.isInteger(value) || value < min || value > max) {
      throw new InvalidArgumentError(`expected a whole number from ${min} to ${max}`);
    }
    return value;
  };

export function number(text: string): number {
  const value = Number(text);
  if (text.trim() === '' || !Number.isFinite(value)) throw new InvalidArgumentError('expected a number');
  return value;
}

/** Parses a duration such as `2h` into ms. */
export function duration(text: string): number {
  try {
    return parseDuration(text);
  } catch {
    throw new InvalidArgumentError('expected a duration with its unit, such as 30s or 2h');
  }
}

/** Parses a rate such as `250MB/s` into bytes per second. */
export function rate(text: string): number {
  try {
    return parseRate(text);
  } catch {
    throw new InvalidArgumentError('expected bytes per second, such as 250MB/s for 2 Gbit/s');
  }
}

/** Parses a size such as `50GB` into bytes. */
export function size(text: string): number {
  try {
    return parseSize(/^\d+$/.test(text) ? Number(text) : text);
  } catch (error) {
    throw new InvalidArgumentError((error as Error).message);
  }
}

/** Returns a parser of durations whose result, like a plain number in its input, counts in units of `unitMs`. */
export const durationIn =
  (unitMs: number) =>
  (text: string): number =>
    /^\d+$/.test(text) ? Number(text) : Math.ceil(duration(text) / unitMs);

/** Parses ISO 8601, Unix time in s or ms, `now`, or a duration from now such as `+2h`. Returns Unix ms. */
export function time(text: string): number {
  if (text === 'now') return Date.now();
  if (/^[+-].*[a-z]$/.test(text)) return Date.now() + (text[0] === '-' ? -1 : 1) * duration(text.slice(1));
  if (/^\d{10,15}$/.test(text)) return Number(text) * (text.length === 10 ? 1_000 : 1);
  // `Date.parse` alone would read "2" as a day in 2001, and February 30 as a day in March.
  const day = text.slice(0, 10);
  const value = new Date(day).toJSON()?.slice(0, 10) === day ? Date.parse(text) : Number.NaN;
  if (Number.isNaN(value))
    throw new InvalidArgumentError('expected a time such as +2h or 2026-12-01T20:00:00Z');
  return value;
}

/** Collects the values of an option that may be repeated. */
export const repeated = (value: string, before: readonly string[] = []): string[] => [...before, value];
