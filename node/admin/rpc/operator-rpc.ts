import type { OperatorHandler } from '../../../protocol/admin/operator/handler.ts';
import { REPLY_MS, RPC_BYTES, RPC_CALL } from '../../../protocol/admin/operator/rpc-call.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Dispatcher } from './dispatch.ts';

/** Time after the operator's last call at which its method is aborted, and its response forgotten, real ms. */
const ABANDONED_MS = 3 * REPLY_MS;
const RUNNING_MAX = 64;

interface Running {
  readonly response: Promise<string | undefined>;
  readonly aborter: AbortController;
  cancelTimer?: () => void;
}

/** Answers `RPC_CALL`. Returns a function that aborts the methods in progress. */
export function answerOperatorRpc(
  handler: OperatorHandler,
  dispatcher: Dispatcher,
  clock: Clock,
): () => void {
  const all = new Map<string, Running>();
  const end = (key: string) => {
    all.get(key)?.cancelTimer?.();
    all.get(key)?.aborter.abort();
    all.delete(key);
  };
  const begin = (body: Uint8Array | null): Running => {
    if (!body)
      throw new PresageError(
        'CANCELLED',
        'the PoP has restarted since the command began, or has given up on it',
      );
    if (all.size >= RUNNING_MAX)
      throw new PresageError('PEER_BUSY', `${RUNNING_MAX} commands are running already`);
    const aborter = new AbortController();
    return {
      aborter,
      response: dispatcher.answer(Buffer.from(body).toString(), { signal: aborter.signal, isRemote: true }),
    };
  };
  handler.handle(RPC_CALL, async ({ id, body }) => {
    const key = id.toHex();
    const running = all.getOrInsertComputed(key, () => begin(body));
    running.cancelTimer?.();
    running.cancelTimer = clock.after(ABANDONED_MS, () => end(key));
    const late = Promise.withResolvers<null>();
    const cancelWait = clock.after(REPLY_MS, () => late.resolve(null));
    const response = await Promise.race([running.response, late.promise]).finally(cancelWait);
    if (response === null) return null;
    // The operator repeats only a call without a body.
    if (body) end(key);
    const encoded = Buffer.from(response ?? '');
    if (encoded.length > RPC_BYTES)
      throw new PresageError('RPC_TOO_LARGE', 'the response is too large; ask for fewer rows');
    return encoded;
  });
  return () => [...all.keys()].forEach(end);
}
