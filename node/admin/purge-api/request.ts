/** A request to `purge.listen`, or a purge at a listener of the sites. */
export interface RemoteRequest {
  readonly method: string;
  /** Path and query, or an absolute URL. */
  readonly target: string;
  /** By name in lower case. Repeated lines are joined. */
  readonly headers: ReadonlyMap<string, string>;
  /** The other end of the connection. */
  readonly address: string;
  /** Port of `purge.listen`; undefined at a listener of the sites. */
  readonly port: number | undefined;
}

/** Parameters of the method `purge` that select content. */
export type Selector =
  { readonly url: string } | { readonly prefix: string } | { readonly tag: string } | { readonly all: true };

/** The purges that a request demands. */
export interface PurgeOrder {
  readonly selectors: readonly Selector[];
  readonly soft: boolean;
  /** Whether the client expects an id for each surrogate key, instead of a status. */
  readonly bulk?: boolean;
}

export function headersOf(rawHeaders: readonly string[]): RemoteRequest['headers'] {
  const headers = new Map<string, string>();
  for (let at = 0; at < rawHeaders.length; at += 2) {
    const name = rawHeaders[at]?.toLowerCase().replace(':authority', 'host') ?? '';
    const separator = name === 'cache-tag' || name === 'x-forwarded-for' ? ',' : ' ';
    const before = headers.has(name) && name !== 'host' ? headers.get(name) + separator : '';
    headers.set(name, before + rawHeaders[at + 1]);
  }
  return headers;
}

/** Returns the token from `Fastly-Key`, from a bearer token, or from the password of basic authentication. */
export function secretOf(headers: RemoteRequest['headers']): string {
  const [, scheme = '', credentials = ''] =
    /^(bearer|basic) +(\S+)$/i.exec(headers.get('authorization') ?? '') ?? [];
  const password = () =>
    Buffer.from(credentials, 'base64')
      .toString()
      .replace(/^[^:]*:/, '');
  return headers.get('fastly-key') ?? (scheme.toLowerCase() === 'basic' ? password() : credentials);
}

/** Returns one selector for each distinct surrogate key. */
export const tagSelectors = (tags: readonly string[]): Selector[] =>
  [...new Set(tags)].filter((tag) => tag !== '').map((tag) => ({ tag }));

/** Returns a header as text. Node reads its bytes as Latin-1, but clients send UTF-8. */
export const textOf = ({ headers }: RemoteRequest, name: string): string =>
  Buffer.from(headers.get(name) ?? '', 'latin1').toString();

export const isSoft = ({ headers }: RemoteRequest): boolean =>
  headers.get('fastly-soft-purge') === '1' || headers.has('xkey-softpurge');
