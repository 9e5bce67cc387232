import { bytesOf } from '../../../protocol/core/ports/extents.ts';
import type { Exchange } from '../admission/exchange.ts';
import { ABANDONED } from '../admission/quotas.ts';
import { MEASURED_MAX } from '../fills/stripped-responses.ts';
import { Cancellation } from '../messages/cancellation.ts';
import { startOf } from '../origins/bodies.ts';
import { type Attempted, isRetry } from './miss.ts';

/** Continues a request whose client has got a stale response. Never rejects: the origin client counts failures. */
export async function unattended(
  exchange: Exchange,
  work: (own: Exchange) => Promise<Attempted | undefined>,
): Promise<void> {
  const signal = new Cancellation();
  const permit = { ...exchange.permit, signal, stopwatch: undefined, received: () => undefined };
  try {
    const reply = await work({ ...exchange, interim: () => undefined, permit });
    if (!reply || isRetry(reply)) return;
    // Read the body in place of the client, because the store needs all of it, and a marker may too.
    if (reply.body.isPassed) await startOf(bytesOf(reply.body.read()), MEASURED_MAX + 1);
    else if (reply.source.isStored) for await (const _ of reply.body.read());
  } catch {
    // Ignore the failure, because the next request tries again.
  } finally {
    signal.abort(ABANDONED);
  }
}
