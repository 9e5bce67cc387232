export type LogFields = Readonly<Record<string, unknown>>;

/** Structured log. `fields` never holds client addresses, tokens or request bodies. */
export interface Log {
  debug(message: string, fields?: LogFields): void;
  info(message: string, fields?: LogFields): void;
  warn(message: string, fields?: LogFields): void;
  error(message: string, fields?: LogFields): void;
  child(fields: LogFields): Log;
}
