import { styleText } from 'node:util';
import { type DestinationStream, pino } from 'pino';
import { PresageError } from '../../protocol/core/errors.ts';
import type { Log, LogFields } from '../../protocol/core/ports/log.ts';
import { printable } from './terminal.ts';

export type LogLevel = 'debug' | 'info' | 'warn' | 'error';

const COLORS = { debug: 'gray', info: 'green', warn: 'yellow', error: 'red' } as const;

export interface LogOptions {
  readonly level?: LogLevel;
  /** Fields of every line, such as the PoP's name. */
  readonly fields?: LogFields;
  /** Whether to write plain text instead of JSON. Defaults to true if the log goes to a terminal. */
  readonly readable?: boolean;
  /** Defaults to standard error, written synchronously so that a crash loses no lines. */
  readonly destination?: DestinationStream;
}

/**
 * Opens a log based on pino. Uses no pino transports, because each needs a worker thread. Expected errors are logged
 * with code, remedy and data, and unexpected ones with their stack.
 */
export function openLog(options: LogOptions = {}): Log {
  const readable = options.readable ?? (options.destination === undefined && process.stderr.isTTY === true);
  const destination = options.destination ?? standardError();
  const stream = readable ? readableLines(destination) : printableLines(destination);
  const logger = pino(
    {
      level: options.level ?? 'info',
      base: null,
      timestamp: pino.stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
      messageKey: 'message',
    },
    stream,
  );
  return wrap(logger.child(plain(options.fields)));
}

type Logger = ReturnType<typeof pino>;

function wrap(logger: Logger): Log {
  return {
    debug: (message, fields) => logger.debug(plain(fields), message),
    info: (message, fields) => logger.info(plain(fields), message),
    warn: (message, fields) => logger.warn(plain(fields), message),
    error: (message, fields) => logger.error(plain(fields), message),
    child: (fields) => wrap(logger.child(plain(fields))),
  };
}

/** Converts errors and bigints for JSON. */
function plain(fields: LogFields = {}): Record<string, unknown> {
  const result: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(fields)) {
    result[name] =
      value instanceof Error ? plainError(value) : typeof value === 'bigint' ? String(value) : value;
  }
  return result;
}

function plainError(error: Error): Record<string, unknown> {
  const cause = error.cause instanceof Error ? { cause: error.cause.message } : {};
  if (error instanceof PresageError && error.code !== 'INTERNAL') {
    return { code: error.code, message: error.message, remedy: error.remedy, ...error.data, ...cause };
  }
  return { message: error.message, ...cause, stack: error.stack };
}

function standardError(): DestinationStream {
  const stream = pino.destination({ dest: 2, sync: true });
  // Keep serving if the reader of standard error has exited.
  stream.on('error', () => undefined);
  return stream;
}

/** JSON leaves some characters as they are that would control a terminal. */
const printableLines = (destination: DestinationStream): DestinationStream => ({
  write: (line: string) => destination.write(`${printable(line.trimEnd())}\n`),
});

/** Formats each record as one line: time in UTC, level, message, and the other fields as JSON. */
function readableLines(destination: DestinationStream): DestinationStream {
  const color = process.stderr.isTTY === true && process.env.NO_COLOR === undefined;
  return {
    write(line: string) {
      const { time, level, message, ...fields } = JSON.parse(line);
      const name = level.toUpperCase();
      const label = color ? styleText(COLORS[level as LogLevel], name, { validateStream: false }) : name;
      const rest = Object.keys(fields).length > 0 ? ` ${JSON.stringify(fields)}` : '';
      destination.write(`${time.slice(11, 23)}Z ${label}: ${printable(`${message}${rest}`)}\n`);
    },
  };
}
