import { type Fields, firstOf } from './fields.ts';

/** Whether a media type is that of gRPC. gRPC-Web is ordinary HTTP, and does not count. */
export const isGrpc = (type = ''): boolean => /^application\/grpc\s*(?:[+;]|$)/i.test(type);

export const isEventStream = (type = ''): boolean => /^text\/event-stream\s*(?:;|$)/i.test(type);

/** Whether a response consists of server-sent events. */
export const hasEvents = (headers: Fields): boolean => isEventStream(firstOf(headers, 'content-type'));
