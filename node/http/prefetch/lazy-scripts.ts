import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Key16, SiteId } from '../../../protocol/core/ids.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { isNeverCached } from '../../../protocol/sites/actions.ts';
import type { CountedRequest, Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { fillFor } from '../fills/fill-request.ts';
import type { Fills } from '../fills/fills.ts';
import { backgroundRequest, resolvedKey } from '../fills/requests.ts';
import { importsOf } from '../formats/scripts.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { isRemoved, isVersionedCode } from '../semantics/removals.ts';
import { keyOf } from './reader.ts';

/** Pause before each file of a site, real ms. */
const PAUSE_MS = 20;
/** Time before a script is read again, real ms. The files that it names may have been evicted. */
const REPEAT_MS = 3_600_000;
/** Maximum number of files that are remembered, and that wait for one site. */
const SEEN_MAX = 16_384;
const WAITING_MAX = 2_048;
const SCRIPT = /\.m?js$/;

interface Waiting {
  readonly resolved: Resolved;
  /** The fields by which the client has selected its variant. */
  readonly fields: Fields;
  readonly clientHeaders: string;
  /** Whether a script has named the file. Otherwise a client has received it. */
  readonly isNamed: boolean;
}

/**
 * Stores at one PoP the code that a page may load later, so that `RemovedFiles` has it after the next deploy. It
 * bypasses the replicator, which would count these files as wrong predictions, and stop prefetching for the site.
 */
export class LazyScripts {
  readonly #context: EdgeContext;
  readonly #fills: Fills;
  /** When each file is looked at again, monotonic ms. */
  readonly #seen = new BoundedMap<Key16, number>(SEEN_MAX);
  readonly #queues = new Map<SiteId, Waiting[]>();
  #isClosed = false;

  constructor(context: EdgeContext, fills: Fills) {
    this.#context = context;
    this.#fills = fills;
  }

  /** Handles a reusable response that a client received. */
  served({ request, resolved }: CountedRequest): void {
    const { options, audience } = this.#context;
    if (SCRIPT.test(resolved.key) && options.makesBackgroundRequests && audience.allowsSelf(resolved.site))
      this.#add({
        resolved,
        fields: request.negotiation,
        clientHeaders: request.clientHeaders,
        isNamed: false,
      });
  }

  close(): void {
    this.#isClosed = true;
  }

  #add(file: Waiting): void {
    const { site, key, key16, effectiveRules } = file.resolved;
    const now = this.#context.deps.clock.monotonic();
    // Skip URLs with a query, because clients can invent any number of them.
    if (now < (this.#seen.get(key16) ?? 0) || key.includes('?') || !isVersionedCode(key)) return;
    if (!effectiveRules.settings.keepRemoved || isNeverCached(site, key)) return;
    const queue = this.#queues.get(site.id);
    if (queue && queue.length >= WAITING_MAX) return;
    this.#seen.set(key16, now + REPEAT_MS);
    if (queue) queue.push(file);
    else void this.#work(site.id, [file]);
  }

  async #work(site: SiteId, queue: Waiting[]): Promise<void> {
    const { clock } = this.#context.deps;
    this.#queues.set(site, queue);
    for (let file = queue.shift(); file; file = queue.shift()) {
      await sleep(clock, PAUSE_MS);
      if (this.#isClosed) break;
      await this.#follow(file).catch(this.#context.failed);
    }
    this.#queues.delete(site);
  }

  async #follow(file: Waiting): Promise<void> {
    const { resolved } = file;
    const { site } = resolved;
    const replica = await this.#obtain(file);
    if (!replica || !SCRIPT.test(resolved.key) || isRemoved(replica.headers)) return;
    const coding = firstOf(replica.headers, 'content-encoding');
    for (const url of await importsOf(`http://${resolved.key}`, this.#context.read(replica), coding)) {
      const key = keyOf(new URL(url), resolved);
      const named = key && resolvedKey(site, { key });
      if (named) this.#add({ ...file, resolved: named, isNamed: true });
    }
  }

  async #obtain({ resolved, fields, clientHeaders, isNamed }: Waiting): Promise<Replica | undefined> {
    const { index, cluster } = this.#context.deps;
    const { site, key16 } = resolved;
    await this.#fills.ending(key16)?.done;
    const held = (await index.load(key16)).find((one) => one.status < 300 && index.validity(one) !== 'gone');
    if (held) return held;
    if (!isNamed || cluster?.peers.isHeld?.(key16) || this.#fills.cacheability.isFutile(resolved)) {
      // Forget the unread file, so that the next request for it tries again.
      this.#seen.delete(key16);
      return undefined;
    }
    const repeated = this.#context.repeated.fieldsFor(site, resolved.key, clientHeaders);
    const outgoing = backgroundRequest(this.#context.options, site, resolved, [
      ...repeated,
      ['accept', '*/*'],
      ...fields,
    ]);
    return this.#fills.complete(fillFor('copy', outgoing, { source: 'plan' }));
  }
}
