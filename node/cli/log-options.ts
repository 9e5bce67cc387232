import { type Command, InvalidArgumentError } from 'commander';
import { isLogFormat, LOG_FORMATS, type LogFormat } from '../ingest/logs/formats/names.ts';

const FORMATS = `${LOG_FORMATS.join(', ')}; a log_format of nginx; or names of fields, such as time=ts,client=req.ip`;

export function logFormat(text: string): LogFormat {
  if (isLogFormat(text)) return text;
  throw new InvalidArgumentError(`expected ${FORMATS}. Put a log_format in single quotes.`);
}

/** Adds the options of commands that read demand from access logs. */
export const withLogOptions = (command: Command): Command =>
  command
    .option('--format <FORMAT>', `Log format: ${FORMATS}`, logFormat, 'auto')
    .option('--include-bypassed', 'Also count requests that the log marks as BYPASS, PASS or the like');
