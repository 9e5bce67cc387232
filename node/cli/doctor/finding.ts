import { Readable } from 'node:stream';
import type { Problem } from '../../../protocol/core/problems.ts';

/** The result of one test. Every problem has a remedy. */
export interface Finding {
  readonly status: 'ok' | 'skipped' | 'warning' | 'error';
  readonly message: string;
  readonly remedy: string | null;
}

/** Timeout of each request that a check sends, ms. */
export const PROBE_MS = 5000;

export const ok = (message: string): Finding => ({ status: 'ok', message, remedy: null });
export const skipped = (message: string): Finding => ({ status: 'skipped', message, remedy: null });
export const warning = (message: string, remedy: string): Finding => ({ status: 'warning', message, remedy });
export const failure = (message: string, remedy: string): Finding => ({ status: 'error', message, remedy });

/** Returns the code of a system error, or else the message. */
export function reasonOf(error: unknown): string {
  const { name, code, message } = error as NodeJS.ErrnoException;
  return name === 'AbortError' ? `no response within ${PROBE_MS / 1000} s` : (code ?? message);
}

/** Runs up to 32 probes at a time, because a charter can have many sites. Keeps their order. */
export const mapConcurrently = <T, R>(items: readonly T[], probe: (item: T) => Promise<R>): Promise<R[]> =>
  Readable.from(items).map(probe, { concurrency: 32 }).toArray();

export const findingOf = ({ what, remedy }: Problem): Finding =>
  warning(what, remedy ?? 'If this persists, read the log of the daemon.');
