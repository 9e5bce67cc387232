import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { isNamedInWatch, pathOf } from '../../../protocol/sites/watching.ts';
import { span } from '../../platform/terminal.ts';
import { backgroundRequest } from '../fills/requests.ts';
import { acceptOfIndex } from '../formats/indexes.ts';
import { type BackgroundQueues, retryAfterMsOf } from '../origins/background.ts';
import { discard } from '../origins/bodies.ts';
import type { OriginClient, OriginResponse } from '../origins/origin.ts';
import { underRules } from '../proxy/origin-request.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import type { LoopNames } from '../semantics/loops.ts';
import { digestOf, isManifest, namedHashOf } from '../semantics/named-content.ts';
import { SCHEME_FIELD } from '../semantics/vary.ts';
import type { Validators } from './unreadable.ts';

export interface RequestDeps {
  readonly origin: OriginClient;
  readonly background: BackgroundQueues;
  /** This PoP's entry in Via. */
  readonly names: LoopNames;
}

/**
 * The requests of one check. They go to the origin itself: an index that cannot be stored can still be watched, and no
 * client gets a response that was fetched for a check.
 */
export class IndexRequests {
  count = 0;
  readonly #deps: RequestDeps;
  readonly #site: Site;
  readonly #scheme: string;
  readonly #signal: AbortSignal;

  constructor(deps: RequestDeps, site: Site, scheme: string, signal: AbortSignal) {
    this.#deps = deps;
    this.#site = site;
    this.#scheme = scheme;
    this.#signal = signal;
  }

  /** See `Probe`. Throws if the origin fails. */
  async statusOf(key: ResourceKey): Promise<number> {
    const response = await this.#fetch('HEAD', key, []);
    discard(response);
    if (isFailing(response.status)) throw refusalOf(key, response);
    return response.status;
  }

  /** Returns the digest for which a tag stands, unless the registry states none. Throws like `fetchIfChanged`. */
  async digestOf(tag: ResourceKey): Promise<string | undefined> {
    const response = await this.#fetch('HEAD', tag, []);
    discard(response);
    if (response.status !== 200) throw refusalOf(tag, response);
    return digestOf(response.headers);
  }

  /** Returns undefined if the index is still the `last` version. An error for a status has that in `data.status`. */
  async fetchIfChanged(key: ResourceKey, last: Validators | undefined): Promise<OriginResponse | undefined> {
    const { etag = '', lastModified = '' } = last ?? {};
    const conditions = (
      [
        ['if-none-match', etag],
        ['if-modified-since', lastModified],
      ] as const
    ).filter(([, value]) => value !== '');
    // Check with HEAD first, because registries count each GET of a manifest against their limit of pulls.
    if (etag && isManifest(key)) {
      const head = await this.#fetch('HEAD', key, []);
      discard(head);
      if (head.status === 200 && firstOf(head.headers, 'etag') === etag) return undefined;
    }
    const response = await this.#fetch('GET', key, conditions);
    const { status } = response;
    if (status === 200) return response;
    discard(response);
    if (status === 304 && conditions.length > 0) return undefined;
    throw refusalOf(key, response);
  }

  #fetch(method: string, key: ResourceKey, conditions: Fields): Promise<OriginResponse> {
    const { origin, background, names } = this.#deps;
    const [site, signal] = [this.#site, this.#signal];
    const { resolved, path, headers } = backgroundRequest(
      names,
      site,
      { key },
      [
        [SCHEME_FIELD, this.#scheme],
        ['accept', acceptOfIndex(pathOf(key))],
        ['accept-encoding', namedHashOf(key) || /\/Packages[.\w]*$/.test(key) ? 'identity' : 'gzip'],
        // Demand a revalidation, because the origin may have a cache of its own.
        ['cache-control', 'max-age=0'],
      ],
      { isNamed: isNamedInWatch(site, key) },
    );
    this.count += 1;
    const request = underRules(resolved, path, [...headers, ...conditions]);
    // Set `fills`, so that the origin gets the credentials of this PoP.
    const send = () => origin.fetch({ ...request, method, fills: 'resource', isDispensable: true, signal });
    return background.of(resolved).fetch({ priority: 'soon', isPatient: true, signal }, send);
  }
}

const isFailing = (status: number): boolean => (status >= 500 && status !== 501) || status === 429;

/** Longest time for which Retry-After delays the next scheduled check of its index, real ms. */
const RETRY_AFTER_MAX_MS = 86_400_000;

/** See `CheckOutcome.failure`. */
export function refusalOf(key: ResourceKey, { status, headers, receivedAt }: OriginResponse): PresageError {
  // Show the target without its query, which may contain secrets.
  const target = firstOf(headers, 'location')?.split('?', 1)[0]?.slice(0, 200);
  const hint = target ? `; name ${target} in \`watch\`, or its host in \`follow\`` : '';
  const code = isFailing(status) ? 'ORIGIN_UNREACHABLE' : 'CONTENT_UNCACHEABLE';
  const message = `the origin responded to ${key} with status ${status}`;
  const statedMs = status >= 400 ? retryAfterMsOf({ status, headers, receivedAt }) : 0;
  if (statedMs <= 0)
    return new PresageError(code, message + hint, { status, ...(status === 429 && { retryAfterMs: 0 }) });
  const retryAfterMs = Math.min(statedMs, RETRY_AFTER_MAX_MS);
  return new PresageError('ORIGIN_UNREACHABLE', `${message}, and asks to wait ${span(retryAfterMs)}`, {
    status,
    retryAfterMs,
  });
}
