import { PresageError } from '../../../protocol/core/errors.ts';
import type { Observed } from '../../../protocol/core/fingerprint.ts';
import { isDistress } from '../../../protocol/core/origin-statuses.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { UpstreamRequest } from '../fills/fill.ts';
import { Cancellation } from '../messages/cancellation.ts';
import { underRules } from '../proxy/origin-request.ts';
import type { Fields } from '../semantics/fields.ts';
import { Recording } from './samples.ts';

export interface Recorded extends Observed {
  readonly body: Recording;
}

/**
 * Fetches a response for a comparison, past the cache. Of one above `limit.bytes`, only the head counts. Returns
 * `undefined` if the origin fails, responds with 5xx, 408 or 429, or takes longer than `limit.ms`, real time. Unless a
 * client awaits it, it is a background request, and also returns `undefined` while those pause.
 */
export async function fetchSample(
  { deps: { origin, clock }, background }: EdgeContext,
  { resolved, path, headers: fields, requester }: UpstreamRequest,
  limit: {
    readonly ms: number;
    readonly bytes: number;
    readonly isAwaited?: boolean;
    /** Set if the client needs the head, however long that takes. The time then limits only the body. */
    readonly onHead?: ((fields: Fields) => void) | undefined;
  },
  signal = new Cancellation(),
): Promise<Recorded | undefined> {
  const startTimer = () => clock.after(limit.ms, () => signal.abort(new PresageError('CANCELLED')));
  let cancel = limit.onHead ? undefined : startTimer();
  try {
    const how = { method: 'GET', network: requester.network, isDispensable: !limit.onHead, signal };
    const send = () => origin.fetch({ ...underRules(resolved, path, fields), ...how });
    const response = await (limit.isAwaited
      ? send()
      : background.of(resolved).fetch({ priority: 'check', signal }, send));
    const { status, headers, length } = response;
    limit.onHead?.(headers);
    cancel ??= startTimer();
    signal.addEventListener('abort', () => response.body.destroy());
    const body =
      (length ?? 0) > limit.bytes ? new Recording() : await Recording.of(response.body, limit.bytes);
    if (body.hash === undefined) response.body.destroy();
    return signal.aborted || isDistress(status) ? undefined : { status, headers, length, body };
  } catch {
    // Ignore the failure, which the origin client has counted.
    return undefined;
  } finally {
    cancel?.();
  }
}
