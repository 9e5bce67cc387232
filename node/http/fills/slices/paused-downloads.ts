import { declareLimit, type Limit } from '../../../../protocol/core/ports/metrics.ts';
import type { SlicedFile } from '../../../../protocol/core/slices.ts';
import { needsClient } from '../../../../protocol/sites/origins.ts';
import { mayExpire } from '../../../../protocol/sites/url-tokens.ts';
import { FairQueue, type SlotClaim } from '../../../platform/fair-queue.ts';
import type { EdgeContext } from '../../cache/context.ts';
import { Cancellation } from '../../messages/cancellation.ts';
import { discard } from '../../origins/bodies.ts';
import type { OriginResponse } from '../../origins/origin.ts';
import { isVersion, rangeField } from '../../origins/ranges.ts';
import { underRules } from '../../proxy/origin-request.ts';
import { cachePolicyOf } from '../../semantics/cache-policy.ts';
import { type Fields, withoutFields } from '../../semantics/fields.ts';
import { NARROWING } from '../../semantics/request-fields.ts';
import type { FillRequest } from '../fill.ts';

// A slow client leaves its connection to the origin idle most of the time. A few such downloads may keep theirs
// (`origin.paused`). Any further one is closed, and continues with requests for slices.
//
// That would end a link that works only once. So a file without a lifetime from the origin is first *probed* with a request
// for one byte. If the probe must wait because all connections are in use, the download is closed anyway.

/** Whether the origin answers a second request for a file. The probe is `queued` for a connection, and then `asked`. */
type Repetition = 'unknown' | 'queued' | 'asked' | 'works' | 'fails';

/** Decides which paused downloads keep their connections. */
export class PausedDownloads {
  readonly #context: EdgeContext;
  readonly #places: FairQueue;
  readonly #limit: Limit;

  constructor(context: EdgeContext) {
    const max = Math.ceil(context.options.originConnections / 4);
    this.#context = context;
    this.#places = new FairQueue(max);
    this.#limit = declareLimit(context.deps.metrics, 'origin.paused', {
      max,
      used: () => this.#places.active,
    });
  }

  /** Returns `DownloadOptions.mayPause` for a response. One that `isRun` shows that requests can be repeated. */
  policyFor(
    file: SlicedFile,
    request: FillRequest,
    response: OriginResponse,
    isRun: boolean,
  ): (ms: number) => boolean {
    const { requester } = request;
    const isClient = requester.hasQuotas !== undefined;
    let repetition = isClient && !isRun ? repetitionOf(file, request, response) : 'works';
    let place: SlotClaim | undefined;
    response.body.once('close', () => place?.release());
    return (ms) => {
      // Limit the pause for another PoP by time, because it does not report when its client leaves.
      const isAwaited = isClient
        ? !requester.signal?.aborted
        : requester.signal !== undefined && ms < this.#context.options.clientTimeoutMs;
      if (!isAwaited) return false;
      place ??= this.#places.take(requester.network);
      if (place) return true;
      if (repetition === 'works' || repetition === 'queued') {
        this.#limit.reject();
        return false;
      }
      if (repetition === 'unknown')
        void this.#probe(file, request, (learned) => {
          repetition = learned;
        });
      return true;
    };
  }

  /** Requests the last byte of a file. Never rejects. */
  async #probe(file: SlicedFile, request: FillRequest, learn: (known: Repetition) => void): Promise<void> {
    const { resolved, path, headers, credentials, requester } = request;
    const fields: Fields = [
      ...withoutFields(headers, 'accept-encoding', ...NARROWING),
      ...credentials,
      ['accept-encoding', file.coding],
      rangeField({ start: file.size - 1, end: file.size }),
      ['if-range', file.validator],
    ];
    learn('asked');
    try {
      // The request names no network, because paused downloads may have taken the whole share of the client's.
      const response = await this.#context.deps.origin.fetch({
        ...underRules(resolved, path, fields),
        method: 'GET',
        signal: requester.signal,
        queued: () => learn('queued'),
        attendance: { deserted: new Cancellation(), sent: () => learn('asked') },
      });
      discard(response);
      learn(response.status === 206 && isVersion(response, file) ? 'works' : 'fails');
    } catch {
      // The origin client has counted the failure, and the next pause tries again.
      learn('unknown');
    }
  }
}

function repetitionOf(file: SlicedFile, { resolved }: FillRequest, response: OriginResponse): Repetition {
  const policy = cachePolicyOf(response, { heuristic: undefined, sharesCookies: false }, response.receivedAt);
  if (policy.isExplicit && policy.lifetimeMs > 0) return 'works';
  // Do not probe with a token: one that works now may expire before a slow client needs the last slice.
  return resolved.signed || needsClient(resolved.effectiveRules.settings) || mayExpire(file.key)
    ? 'fails'
    : 'unknown';
}
