import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { isFailure } from '../../../protocol/core/origin-statuses.ts';
import { bytesOf } from '../../../protocol/core/ports/extents.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { isNeverCached } from '../../../protocol/sites/actions.ts';
import { originsOf } from '../../../protocol/sites/origins.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Fetched, StoredResponse } from '../cache/stored-response.ts';
import type { Body } from '../formats/text.ts';
import { discard, ownResponse, startOf } from '../origins/bodies.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { digestOf, namedHashOf, withDigest } from '../semantics/named-content.ts';
import type { Fill, FillRequest, SharedRequest } from './fill.ts';
import { fillFor } from './fill-request.ts';
import { DECODED_BYTES_MAX, decoded, hasHash } from './hash-check.ts';
import { PullBudget, statedPulls } from './pull-budget.ts';
import type { Purpose } from './purposes.ts';
import { detached, resolvedKey } from './requests.ts';

const RESOLVED_MAX = 1_024;

/** Whether a manifest that no PoP has is pulled. */
export type Pulling = 'always' | 'within-budget' | 'never';

const PULLING: Partial<Record<Purpose, Pulling>> = {
  client: 'always',
  release: 'always',
  index: 'always',
  resolution: 'never',
  revalidation: 'never',
  refresh: 'never',
  renewal: 'never',
};
const PURPOSE_OF = { always: 'client', 'within-budget': 'published', never: 'resolution' } as const;

export const pullingOf = ({ purpose, replication }: FillRequest): Pulling =>
  replication?.isAnnounced ? 'always' : (PULLING[purpose] ?? 'within-budget');

/** `isUnpulled` marks the response to a HEAD, which must not be stored. */
export type FetchedManifest = Fetched & { readonly isUnpulled?: boolean };

interface Joining {
  join(request: FillRequest): { readonly fill: Fill; readonly leader: boolean };
  complete(request: FillRequest): Promise<unknown>;
}

/**
 * Fetches the manifests of registries, which count each GET as a pull, and no HEAD. A tag is resolved with HEAD, and gets
 * the body that is stored under its digest. So all tags, variants and PoPs share one pull.
 */
export class Manifests {
  readonly budget = new PullBudget();
  readonly #context: EdgeContext;
  readonly #fills: Joining;
  /** The last request for a tag, by the manifest that no PoP had. */
  readonly #resolved = new BoundedMap<Key16, SharedRequest>(RESOLVED_MAX);

  constructor(context: EdgeContext, fills: Joining) {
    this.#context = context;
    this.#fills = fills;
  }

  /** Returns what a GET would, with status 304 if `stored` is still right. */
  async fetch(
    fill: Fill,
    request: FillRequest,
    stored: StoredResponse | undefined,
    send: (method: 'GET' | 'HEAD') => Promise<Fetched>,
  ): Promise<FetchedManifest> {
    const { key, key16, site } = request.resolved;
    const pulling = pullingOf(request);
    const isTag = !namedHashOf(key);
    if (!isTag && !stored) {
      if (pulling === 'never') throw new PresageError('CONTENT_UNCACHEABLE');
      void fill.done.then((replica) => replica && this.#storeTagOf(key16));
      if (pulling === 'always') return send('GET');
    }
    const head = await send('HEAD');
    const { status, headers } = head.response;
    const { body } = ownResponse(status, [], '', 0);
    const unpulled = { ...head, response: { ...head.response, body }, isUnpulled: true };
    const withStatus = (other: number) => ({ ...head, response: { ...head.response, status: other } });
    discard(head.response);
    const servesStale = (after: number) =>
      request.staleIfError &&
      (request.isBackground || this.#context.stalePolicy.allows(request.stored, request.lines, after));
    if (isFailure(status) && servesStale(status)) return head;
    if (status !== 200) return pulling === 'always' ? send('GET') : unpulled;
    if (stored?.status === 200 && (!isTag || isSame(headers, stored.headers))) return withStatus(304);
    const named = isTag ? byDigest(request, headers) : undefined;
    const found = named && (await this.read(named, pulling));
    if (found) return { ...head, response: Buffer.isBuffer(found) ? withBody(head.response, found) : found };
    if (pulling === 'always') return send('GET');
    if (pulling === 'within-budget' && !named && this.budget.spend(site.id, headers)) return send('GET');
    // With no pulls left, report 429 to serve the stale tag. The client could not pull the new image.
    if (servesStale(429) && statedPulls(headers, 'remaining') === 0) return withStatus(429);
    if (named && !request.isBackground && request.lane !== 'authorized')
      this.#resolved.set(named.resolved.key16, detached(request));
    return unpulled;
  }

  /**
   * Returns the checked content of a manifest whose URL names its digest, or the response of a failing registry. Returns
   * `undefined` if it is not to be had.
   */
  async read(outgoing: SharedRequest, pulling: Pulling): Promise<Buffer | OriginResponse | undefined> {
    const { index } = this.#context.deps;
    const { key, key16 } = outgoing.resolved;
    const ofReplica = (replica: Replica) => contentOf(key, replica.headers, this.#context.read(replica));
    // The hash proves the content, so any variant of any age will do.
    for (const replica of await index.load(key16)) {
      const content = index.validity(replica) !== 'gone' && (await ofReplica(replica));
      if (content) return content;
    }
    // Other requests may wait for the tag, so the fill must outlive this client.
    const { fill, leader } = this.#fills.join(fillFor(PURPOSE_OF[pulling], detached(outgoing)));
    const outcome = await fill.outcome;
    switch (outcome.kind) {
      case 'stored':
        return ofReplica(outcome.replica);
      case 'streaming':
        return contentOf(key, outcome.headers, bytesOf(outcome.body.read()));
      case 'uncacheable': {
        const { response } = outcome;
        if (!leader) return undefined;
        return isFailure(response.status) ? response : contentOf(key, response.headers, response.body);
      }
      case 'failed':
        if (outcome.error.code.startsWith('ORIGIN_')) throw outcome.error;
        return undefined;
    }
  }

  /** Docker and containerd never GET a tag. It must be stored all the same, for a time when the registry fails. */
  #storeTagOf(manifest: Key16): void {
    const outgoing = this.#resolved.get(manifest);
    this.#resolved.delete(manifest);
    // Ignore a failure: the origin client counts it, and the next client tries again.
    if (outgoing) this.#fills.complete(fillFor('revalidation', outgoing)).catch(() => undefined);
  }
}

function isSame(head: Fields, stored: Fields): boolean {
  const name = digestOf(head) && digestOf(stored) ? 'docker-content-digest' : 'etag';
  return firstOf(head, name) !== undefined && firstOf(head, name) === firstOf(stored, name);
}

/** Turns the request for a tag into one for the manifest that the response to its HEAD names. */
function byDigest(request: FillRequest, head: Fields): SharedRequest | undefined {
  const digest = digestOf(head);
  // The digest of Docker's first format leaves out the signature in the body.
  if (!digest || firstOf(head, 'content-type')?.includes('distribution.manifest.v1')) return undefined;
  const { site, effectiveRules } = request.resolved;
  const key = withDigest(request.resolved.key, digest);
  const resolved = resolvedKey(site, { key });
  const { settings } = resolved.effectiveRules;
  const isAlike =
    String(originsOf(site, settings)) === String(originsOf(site, effectiveRules.settings)) &&
    settings.authorize === effectiveRules.settings.authorize;
  return isAlike && !isNeverCached(site, key)
    ? { ...request, resolved, path: withDigest(request.path, digest) }
    : undefined;
}

function withBody({ headers, requestedAt, receivedAt }: OriginResponse, content: Buffer): OriginResponse {
  const fields = headers.filter(([name]) => name !== 'content-length' && name !== 'content-encoding');
  return { ...ownResponse(200, fields, content, receivedAt), requestedAt };
}

/** Returns `undefined` unless the body arrives, and has the hash that `key` names. */
async function contentOf(key: string, headers: Fields, body: Body): Promise<Buffer | undefined> {
  const content = decoded(await startOf(body, DECODED_BYTES_MAX), headers);
  return content && hasHash(content, key) ? content : undefined;
}
