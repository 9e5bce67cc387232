import { type IncomingMessage, request } from 'node:http';
import type { RequestOptions } from 'node:https';
import { urlToHttpOptions } from 'node:url';
import { attempt } from '../../../protocol/core/attempt.ts';
import { isErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import { readWhole } from '../../platform/whole-body.ts';
import { socketPath } from './socket.ts';

/** Larger responses are a defect of the daemon. */
const RESPONSE_BYTES_MAX = 256 << 20;

/** The data directory with the daemon's socket; or `rpc.listen`, with the content of `rpc.token` or `rpc.read.token`. */
export type DaemonAddress = { readonly dataDir: string } | { readonly url: string; readonly token: string };

export interface RpcEndpoint {
  /** For messages. */
  readonly name: string;
  readonly options: RequestOptions;
  readonly headers: Readonly<Record<string, string>>;
}

export interface RpcRequest {
  readonly method?: string;
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
  /** Longest silence, real ms. */
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
}

/** An error as the daemon sends it. */
export interface SentError {
  readonly code: string;
  readonly message: string;
  readonly remedy: string;
}

/** Throws `CONFIG_INVALID`. */
export function endpointOf(daemon: DaemonAddress): RpcEndpoint {
  if ('dataDir' in daemon)
    return {
      name: `the daemon in ${daemon.dataDir}`,
      options: { socketPath: socketPath(daemon.dataDir) },
      headers: { host: 'localhost' },
    };
  const url = URL.parse(daemon.url);
  if (!url || !/^https?:$/.test(url.protocol))
    throw new PresageError(
      'CONFIG_INVALID',
      `url = ${daemon.url}: expected http:// or https://, a host and a port`,
    );
  if (!/^[!-~]+\s*$/.test(daemon.token ?? ''))
    throw new PresageError('CONFIG_INVALID', 'token: it is missing, or is no token');
  return {
    name: `the daemon at ${url.origin}`,
    options: urlToHttpOptions(url),
    headers: { authorization: `Bearer ${daemon.token.trim()}` },
  };
}

/** Returns a successful response. Throws the error of the daemon, `RPC_UNREACHABLE`, `ASK_TIMEOUT` or `CANCELLED`. */
export async function open(endpoint: RpcEndpoint, sent: RpcRequest): Promise<IncomingMessage> {
  const response = await responseTo(endpoint, sent);
  const { statusCode = 0 } = response;
  if (statusCode < 300) return response;
  const {
    code = 'RPC_UNREACHABLE',
    message = `${endpoint.name} responds with status ${statusCode}`,
    ...rest
  } = parseAnswer<SentError>(await textOf(response, endpoint));
  throw errorOf({ ...rest, code, message });
}

/** Returns the body of a successful response. Throws like `open`. */
export const send = async (endpoint: RpcEndpoint, sent: RpcRequest): Promise<string> =>
  textOf(await open(endpoint, sent), endpoint);

/** Returns the body of a response with any status. */
export const fetchText = async (endpoint: RpcEndpoint, sent: RpcRequest): Promise<string> =>
  textOf(await responseTo(endpoint, sent), endpoint);

/** Returns no fields for a text that is no JSON. */
export function parseAnswer<T>(text: string): Partial<T> {
  return attempt(() => JSON.parse(text)) ?? {};
}

export const errorOf = ({ code = '', message, remedy }: Partial<SentError>): PresageError =>
  new PresageError(isErrorCode(code) ? code : 'INTERNAL', message, { remedy });

async function responseTo(
  endpoint: RpcEndpoint,
  { body, timeoutMs, headers, ...rest }: RpcRequest,
): Promise<IncomingMessage> {
  // Commands start faster without TLS.
  const begin = endpoint.options.protocol === 'https:' ? (await import('node:https')).request : request;
  return new Promise((resolve, reject) => {
    const call = begin(
      // The daemon may have closed a kept connection while the caller was busy, and a call cannot safely be repeated.
      { ...endpoint.options, ...rest, agent: false, headers: { ...endpoint.headers, ...headers } },
      resolve,
    );
    call.setTimeout(timeoutMs, () =>
      call.destroy(new PresageError('ASK_TIMEOUT', `the daemon did not respond within ${timeoutMs} ms`)),
    );
    call.on('error', (error) => reject(transportError(error, endpoint)));
    call.end(body);
  });
}

async function textOf(response: IncomingMessage, endpoint: RpcEndpoint): Promise<string> {
  const tooLarge = () => new PresageError('RPC_TOO_LARGE', 'the response is too large');
  const body = await readWhole(response, RESPONSE_BYTES_MAX, tooLarge).catch((error: Error) => {
    throw transportError(error, endpoint);
  });
  return body.toString('utf8');
}

function transportError(error: Error, { name, options }: RpcEndpoint): PresageError {
  if (error instanceof PresageError) return error;
  if (error.name === 'AbortError') return new PresageError('CANCELLED', undefined, {}, error);
  const { code = '' } = error as NodeJS.ErrnoException;
  const [why = error.message, remedy] = options.socketPath
    ? socketFailure(code)
    : networkFailure(code, options);
  return new PresageError('RPC_UNREACHABLE', `cannot connect to ${name}: ${why}`, { remedy }, error);
}

/** A cause, if it says more than the message of the error, and its remedy. */
type Failure = readonly [why?: string | undefined, remedy?: string];

function socketFailure(code: string): Failure {
  if (code === 'EACCES')
    return ['the socket belongs to another user', 'Run the command with sudo, or as the user of the daemon.'];
  return code === 'ENOENT' || code === 'ECONNREFUSED' ? ['it is not running'] : [];
}

function networkFailure(code: string, { hostname }: RequestOptions): Failure {
  if (code === 'ENOTFOUND' || code === 'EAI_AGAIN')
    return [`the name ${hostname} has no address`, 'Check the host name in the URL, and your resolver.'];
  if (code === 'ECONNREFUSED')
    return ['the port is closed', 'Check the port in the URL, and that the daemon runs and listens there.'];
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID')
    return [undefined, 'Use a host name that the certificate has, such as that of the site.'];
  if (/CERT|_SIGNATURE$/.test(code))
    return [
      undefined,
      'Give the PoP a valid certificate, or trust its issuer with `ca` or NODE_EXTRA_CA_CERTS.',
    ];
  if (/^(EPROTO|ERR_SSL|HPE_)/.test(code))
    return [
      undefined,
      'Check whether this port speaks https:// or http://, and whether it has a certificate for this name.',
    ];
  return [undefined, 'Check the URL, and the network and firewalls on the way.'];
}
