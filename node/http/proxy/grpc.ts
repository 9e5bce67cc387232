import type { Exchange } from '../admission/exchange.ts';
import type { EdgeRequest } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Reply } from '../cache/reply.ts';
import { whoContinues } from '../messages/expectation.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { isGrpc } from '../semantics/media-types.ts';
import { originRequest } from './origin-request.ts';
import { passedReply, type Tap } from './pass.ts';
import { bodyOf } from './request-body.ts';

/** The defined values of grpc-status. */
const STATUS = /^(?:\d|1[0-6])$/;

export const isGrpcCall = (request: EdgeRequest): boolean =>
  request.method === 'POST' && isGrpc(request.lines('content-type')[0]);

/** Proxies a gRPC call, in both directions at the same time. Throws `HTTP_*` or `ORIGIN_*`. */
export async function forwardGrpc(context: EdgeContext, exchange: Exchange): Promise<Reply> {
  const { origin, metrics } = context.deps;
  const { permit } = exchange;
  await permit.beforeFetch();
  const stream = context.streams.open('grpc', permit);
  const countCall = (fields: Fields) => {
    const status = firstOf(fields, 'grpc-status') ?? '';
    metrics.count('grpc_calls_total', { status: STATUS.test(status) ? status : 'none' });
  };
  if (whoContinues({ rawHeaders: exchange.request.raw }) === 'origin') exchange.interim(100, []);
  const body = bodyOf(exchange, (bytes) => stream.count('in', bytes));
  const response = await origin
    .fetch({ ...originRequest(context, exchange, true), isGrpc: true, body })
    .then(undefined, (error: unknown) => {
      countCall([]);
      throw error;
    });
  const tap: Tap = {
    add: ({ length }) => stream.count('out', length),
    ended: ({ isComplete }) => countCall([...response.headers, ...(isComplete ? response.trailers() : [])]),
  };
  return passedReply(context, exchange, response, { why: 'method' }, tap);
}
