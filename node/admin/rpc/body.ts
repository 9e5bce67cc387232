import type { IncomingMessage } from 'node:http';
import { PresageError } from '../../../protocol/core/errors.ts';
import { readWhole } from '../../platform/whole-body.ts';

/** Reads the body of a request as text. Throws `RPC_TOO_LARGE`. */
export async function readBody(request: IncomingMessage, maxBytes: number): Promise<string> {
  const refuse = () => new PresageError('RPC_TOO_LARGE', `the request body exceeds ${maxBytes} bytes`);
  if (Number(request.headers['content-length'] ?? 0) > maxBytes) throw refuse();
  return (await readWhole(request, maxBytes, refuse)).toString('utf8');
}
