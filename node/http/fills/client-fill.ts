import type { Exchange } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Selected } from '../cache/lookup.ts';
import type { HttpResponse } from '../messages/messages.ts';
import { forwarded, passInterim } from '../proxy/pass.ts';
import type { FillRequest } from './fill.ts';

/** Builds the parameters of a fill for a client. Interim responses are forwarded to `response`. */
export function clientFill(
  context: EdgeContext,
  exchange: Exchange,
  selected: Selected | undefined,
  separate: boolean,
  response?: HttpResponse,
): FillRequest {
  const { deps, options } = context;
  const { request, resolved } = exchange;
  const { hasAuthorization, directives, lines, path } = request;
  const uncollapsed = hasAuthorization || separate || directives.has('no-store');
  return {
    resolved,
    lines,
    hasAuthorization,
    directives,
    uncollapsed,
    source: 'client',
    path,
    requester: exchange.permit,
    headers: forwarded(context, exchange, true),
    stored: selected?.stored,
    ...(selected?.stored.file && { extent: 'head' }),
    staleIfError:
      selected?.validity === 'valid' &&
      selected.stored.allowsStaleIfError(deps.demand.now(), options.staleIfErrorSeconds),
    askPeers: !selected && !uncollapsed,
    ...(response && {
      interim: (status, headers) => {
        if (!response.headersSent && !response.destroyed) passInterim(response, status, headers);
      },
    }),
  };
}
