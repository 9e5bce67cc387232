import { type IncomingHttpHeaders, type IncomingMessage, type RequestOptions, request } from 'node:http';
import { Readable } from 'node:stream';
import { PresageError } from '../../../../protocol/core/errors.ts';
import { type Endpoint, printEndpoint } from '../../../config/units.ts';

const TIMEOUT_MS = 5_000;
const CONCURRENCY = 8;

/** Sends a request on a new connection, and discards the body of the response. Throws `FRONT_UNREACHABLE`. */
export async function requestHead(
  address: Endpoint,
  options: Pick<RequestOptions, 'method' | 'path' | 'headers'>,
): Promise<{ status: number; headers: IncomingHttpHeaders }> {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    request({ ...address, ...options, agent: false, signal }, resolve)
      .on('error', reject)
      .end();
  }).catch((error: NodeJS.ErrnoException) => {
    const reason = signal.aborted ? 'timeout' : error.code;
    throw new PresageError('FRONT_UNREACHABLE', `no response from ${printEndpoint(address)} (${reason})`);
  });
  response.resume();
  return { status: response.statusCode ?? 0, headers: response.headers };
}

export const refusal = (status: number): PresageError =>
  new PresageError('FRONT_UNREACHABLE', `the front did not confirm a downstream purge (status ${status})`);

/** Runs a few tasks at a time, so that a large downstream purge cannot occupy all sockets or file threads. */
export const forEachConcurrently = <T>(
  items: Iterable<T> | AsyncIterable<T>,
  run: (item: T) => Promise<void>,
): Promise<void> => Readable.from(items).forEach(run, { concurrency: CONCURRENCY });
