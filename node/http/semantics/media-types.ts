import { namesFile } from '../../../protocol/sites/file-types.ts';
import { type Fields, firstOf } from './fields.ts';

/** Whether a media type is that of gRPC. gRPC-Web is ordinary HTTP, and does not count. */
export const isGrpc = (type = ''): boolean => /^application\/grpc\s*(?:[+;]|$)/i.test(type);

export const isEventStream = (type = ''): boolean => /^text\/event-stream\s*(?:;|$)/i.test(type);

/** Whether a response consists of server-sent events, or of parts that replace each other, as in MJPEG. */
export function hasEvents(headers: Fields): boolean {
  const type = firstOf(headers, 'content-type') ?? '';
  return isEventStream(type) || /^multipart\/x-mixed-replace\s*(?:;|$)/i.test(type);
}

/** Whether a response is HTML under the name of another type of file, as applications send it for a missing script. */
export const isFallback = (key: string | undefined, headers: Fields): boolean =>
  key !== undefined &&
  /^text\/html\s*(?:;|$)/i.test(firstOf(headers, 'content-type') ?? '') &&
  namesFile(key);
