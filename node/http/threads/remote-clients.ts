import type { ClientSocket, HttpRequest } from '../messages/messages.ts';
import { ChannelStream } from './channel-stream.ts';
import { CopySender, type CopySenderDeps } from './copy-sender.ts';
import { Link, type LinkEnd, type RelayedRequest } from './link.ts';
import { RemoteResponse } from './remote-response.ts';

/** Serves the requests that a `Relay` sends, until its thread exits. Runs in the main thread. */
export function serveRemoteClients(end: LinkEnd, deps: CopySenderDeps): void {
  const sockets = new Map<number, ClientSocket>();
  const link = new Link(end, (frame) => {
    if (frame[0] === 'connection') {
      const [, channel, remoteAddress, encrypted] = frame;
      const stream = new ChannelStream(link, channel).once('close', () => sockets.delete(channel));
      sockets.set(channel, Object.assign(stream, { remoteAddress, encrypted }));
    } else if (frame[0] === 'check') {
      void deps.publisher.check(frame[2]).then(() => link.send(['close', frame[1]]));
    } else if (frame[0] === 'retain') {
      const release = deps.edge.context.deps.index.retain(frame[2]);
      link.channels.set(frame[1], () => {
        link.channels.delete(frame[1]);
        release();
      });
    } else if (frame[0] === 'request') {
      const [, channel, request] = frame;
      const socket = sockets.get(request.connection);
      const response = new RemoteResponse(link, channel, request);
      if (socket)
        deps.edge.handle(remoteRequest(link, channel, request, socket), response, copies.onAdmitted);
      else response.destroy();
    }
  });
  const copies = new CopySender(link, deps);
}

function remoteRequest(
  link: Link,
  channel: number,
  request: RelayedRequest,
  socket: ClientSocket,
): HttpRequest {
  const { method, url, rawHeaders, httpVersion, httpVersionMajor, complete, upgrade, endAfterHeaders } =
    request;
  let body: ChannelStream | undefined;
  // The body stays in its thread until it is needed, so that Node can discard an unread one as usual.
  const read = () => {
    link.send(['read', channel, -channel]);
    return new ChannelStream(link, -channel).end().once('end', () => {
      message.readableEnded = true;
    });
  };
  const pipe: HttpRequest['pipe'] = (destination, options) => {
    body ??= read();
    return body.pipe(destination, options);
  };
  const stream = endAfterHeaders === undefined ? undefined : { endAfterHeaders };
  const message = {
    method,
    url,
    rawHeaders,
    httpVersion,
    httpVersionMajor,
    complete,
    upgrade,
    socket,
    stream,
    arrival: request.arrival,
    pipe,
    readableEnded: false,
  };
  return message;
}
