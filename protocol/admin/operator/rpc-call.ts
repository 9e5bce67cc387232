import * as v from 'valibot';
import { messageCodec } from '../../core/wire/codec.ts';
import { boxed, record } from '../../core/wire/fields.ts';
import { bytes } from '../../core/wire/schemas.ts';
import { operatorCall, PAYLOAD_BYTES } from './calls.ts';

// The local RPC of a PoP, over the operator's connection. With it, commands and the dashboard work from the operator's
// computer. Only `operator.key` may call it, and no other PoP ever carries it, because results have URLs and tokens.
//
// `presage drain` takes minutes, but a connection of the operator lasts 30 s. So the first call begins the work under
// an id. If that has not ended within `REPLY_MS`, the reply is empty, and the operator asks again with the id alone. A
// lost reply thus never runs a method twice. Work for which nobody asks any more is aborted, like that of a local caller
// who has disconnected.

/** Longest wait of a PoP before it replies, real ms. */
export const REPLY_MS = 10_000;
/** Maximum size of a JSON-RPC request or response, bytes. */
export const RPC_BYTES = PAYLOAD_BYTES - 1024;

const optionalBody = v.nullable(bytes(RPC_BYTES));

const order = record({
  /** Random. */
  id: bytes(16, 16),
  /** A JSON-RPC request in UTF-8; null to wait for the one that was sent with this id. */
  body: optionalBody,
});

/** The reply is the JSON-RPC response, or null if the method is still running. */
export const RPC_CALL = operatorCall({
  name: 'rpc',
  role: 'operator',
  isConfidential: true,
  request: messageCodec('forwarded RPC', order),
  reply: messageCodec('forwarded RPC reply', boxed(optionalBody)),
});
