import type { EdgeRequest, Exchange } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { notFromStore, type Served } from '../cache/observation.ts';
import { firstOf } from '../semantics/fields.ts';
import { isGrpc } from '../semantics/media-types.ts';
import { originRequest, pass } from './pass.ts';
import { bodyOf } from './request-body.ts';

/** The defined values of grpc-status. */
const STATUS = /^(?:\d|1[0-6])$/;

export const isGrpcCall = (request: EdgeRequest): boolean =>
  request.method === 'POST' && isGrpc(request.lines('content-type')[0]);

/** Proxies a gRPC call, in both directions at the same time. Throws `HTTP_*` or `ORIGIN_*`. */
export async function forwardGrpc(context: EdgeContext, exchange: Exchange): Promise<Served> {
  const { deps, pop } = context;
  const { permit } = exchange;
  await permit.beforeFetch();
  const stream = context.streams.open('grpc', permit.signal);
  const call = originRequest(context, exchange, true);
  let status = '';
  try {
    const upstream = await deps.origin.fetch({
      ...call,
      isGrpc: true,
      body: bodyOf(exchange, (bytes) => stream.count('in', bytes)),
    });
    const count = ({ length }: Buffer) => stream.count('out', length);
    const sent = await pass(context, exchange, upstream, `${pop}; fwd=method`, count);
    status = firstOf([...upstream.headers, ...(sent.whole ? upstream.trailers() : [])], 'grpc-status') ?? '';
    return notFromStore(sent, 'pass');
  } finally {
    deps.metrics.count('grpc_calls_total', { status: STATUS.test(status) ? status : 'none' });
  }
}
