import { NO_TRACER, type Tracer } from '../../../protocol/core/ports/tracer.ts';
import { type Send, withField } from './attempt.ts';
import type { OriginResponse } from './origin.ts';

/** Records a span for each request to a server. It names neither path nor headers, which may contain credentials. */
export function traced(tracer: Tracer, send: Send): Send {
  if (tracer === NO_TRACER) return send;
  return (attempt) =>
    tracer.call<OriginResponse>(
      {
        name: 'origin request',
        attributes: {
          'http.request.method': attempt.method,
          'presage.origin': attempt.server.url + attempt.basePath,
        },
        describe: ({ status }) => ({ 'http.response.status_code': status }),
      },
      async (traceparent) => send(traceparent ? withField(attempt, 'traceparent', traceparent) : attempt),
    );
}
