import { PresageError } from '../../protocol/core/errors.ts';
import type { ConfigEntry } from '../config/config.ts';
import { flagOf, specOf } from '../config/keys.ts';

const CAUSES: Readonly<Record<string, readonly [why: string, remedy: string]>> = {
  EADDRINUSE: ['another program uses it', 'stop that program, or choose another port'],
  EACCES: ['ports below 1024 need a privilege', 'grant CAP_NET_BIND_SERVICE, or choose a higher port'],
  EADDRNOTAVAIL: ['this machine does not have that address', 'choose one that it has'],
};

/** Returns why an address cannot be bound, given the system's error code, and what to do. */
export const causeOf = (code: string) => CAUSES[code] ?? ([code, 'choose another address'] as const);

/** Node's message. It is the only part of an error that survives both libp2p and worker threads. */
const MESSAGE = /(?:listen|bind) (E[A-Z]+)\b.*?(\S+):(\d+)$/m;

const parse = (error: unknown) => MESSAGE.exec(error instanceof Error ? error.message : '') ?? [];

export const isPortTaken = (error: unknown): boolean => parse(error)[1] === 'EADDRINUSE';

/** Adds the configuration key, the flag and a remedy to the error of a listener. Returns other errors unchanged. */
export function explainListenError(error: unknown, entries: readonly ConfigEntry[]): unknown {
  const [, code, host, port] = parse(error);
  if (code === undefined) return explainSocketError(error, entries);
  const settings = entries
    .filter(({ key }) => key === 'p2p.listen' || specOf(key).kind.placeholder === 'HOST:PORT')
    .filter(({ value }) => new RegExp(`(?::|/tcp/)${port}(?:$|[,/ ])`).test(value ?? ''))
    .map(({ key }) => `${key} (--${flagOf(key)})`);
  const [why, remedy] = causeOf(code);
  const cause = `${why}. ${remedy.replace(/^./, (letter) => letter.toUpperCase())}`;
  const where = settings.length > 0 ? ` in ${settings.join(' or ')}` : '';
  return new PresageError(
    'CONFIG_INVALID',
    `cannot listen on port ${port} of ${host}: ${cause}${where}`,
    {},
    error,
  );
}

function explainSocketError(error: unknown, entries: readonly ConfigEntry[]): unknown {
  const [, path] = /listen E[A-Z]+\b.*? (\/.*)$/m.exec(String(error)) ?? [];
  const setting = path && entries.find(({ value }) => value?.includes(`unix:${path}`));
  if (!setting) return error;
  const message = `cannot create the socket ${path} of ${setting.key}: its directory must exist and be writable`;
  return new PresageError('CONFIG_INVALID', message, {}, error);
}
