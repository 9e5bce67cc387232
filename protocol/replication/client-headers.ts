import { streamProtocol } from '../core/ports/streams.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { orUndefined } from '../core/wire/fields.ts';
import { text } from '../core/wire/schemas.ts';

/** Maximum length of packed request headers, characters. */
export const PACKED_HEADERS_MAX = 2_048;
/** Request headers as lines of `name: value`. No signature covers them, so their user checks each line. */
export const packedHeaders = text(PACKED_HEADERS_MAX);

/** Asks a PoP for the request headers that are usual for a host (`Replica.clientHeaders`). The reply is `undefined` if it knows none. */
export const CLIENT_HEADERS_PROTOCOL = streamProtocol({
  name: 'client-headers',
  id: '/presage/client-headers/1',
  concurrency: 8,
  request: messageCodec('client headers request', text(300, 1)),
  reply: messageCodec('client headers', orUndefined(packedHeaders)),
});
