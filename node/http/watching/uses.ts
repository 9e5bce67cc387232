import type { ActorRef } from '../../../actors/kernel/actor.ts';
import type { WatcherMessage } from '../../../actors/services/indexes/watcher.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { LIST_LENGTH_MAX } from '../../../protocol/demand/watch.ts';
import { isWatched, matchesWatch, watchingOf } from '../../../protocol/sites/watching.ts';
import type { CountedRequest, Resolved } from '../admission/request.ts';
import type { Served } from '../cache/observation.ts';
import { isRegistryManifest } from '../semantics/named-content.ts';

/** Time between two reports of the use of an index, real ms. */
const REPORT_MS = 3_600_000;
const REPORTED_MAX = 16_384;
/** The folder `dists`, and the way from there to a package list, to its copy under `by-hash`, or to a patch for it. */
const APT_LIST = /^(.*\/dists\/)((?:[^/?]{1,64}\/){2,8}?binary-[\w-]{1,32}\/)/;

type Watcher = Pick<ActorRef<WatcherMessage>, 'tell' | 'notify'>;

/** Tells the watcher which indexes clients use. It reports each once an hour, so that hits cost no message. */
export class IndexUses {
  readonly #clock: Clock;
  readonly #watcher: () => Watcher;
  readonly #writesReported: () => Promise<void>;
  /** When the use of a URL, and of an index with a scheme, is reported again, monotonic ms. */
  readonly #seen = new WeakMap<Resolved, number>();
  readonly #reported = new BoundedMap<string, number>(REPORTED_MAX);

  /** See `ClientWrites.reported` for `writesReported`. */
  constructor(clock: Clock, watcher: () => Watcher, writesReported: () => Promise<void>) {
    this.#clock = clock;
    this.#watcher = watcher;
    this.#writesReported = writesReported;
  }

  /** Learns indexes, host names and uploads from a response that a client of a site with `watch` received. */
  served({ request, resolved }: CountedRequest, { status, source }: Served): void {
    if (status >= 300 && status !== 304) return;
    const isHttps = request.secure;
    if (request.method === 'PUT') {
      const { site, key } = resolved;
      if (isWatched(site, key))
        void this.#writesReported().then(() => this.#watcher().notify({ type: 'uploaded', key, isHttps }));
      return;
    }
    const now = this.#clock.monotonic();
    // Count a passed request for a manifest as a use, because the HEAD with which a pull begins is passed on.
    const isPassed = source.kind === 'pass' && !source.isStorable && !isRegistryManifest(resolved);
    if (isPassed || request.hasAuthorization || now < (this.#seen.get(resolved) ?? 0)) return;
    if (this.#report(resolved, isHttps, now)) this.#seen.set(resolved, now + REPORT_MS);
  }

  /** Returns false if the watcher's mailbox is full. The next request then repeats the report. */
  #report({ site, host, key, path }: Resolved, isHttps: boolean, now: number): boolean {
    const watcher = this.#watcher();
    for (const used of aptListsOf(key)) if (!watcher.tell({ type: 'list-used', ...used })) return false;
    const { paths, named } = watchingOf(site);
    const keys = paths.map((own) => (host + own) as ResourceKey);
    if (named.has(key) || matchesWatch(site, path)) keys.push(key);
    for (const used of keys) {
      if (now < (this.#reported.get(`${isHttps} ${used}`) ?? 0)) continue;
      if (!watcher.tell({ type: 'used', key: used, isHttps })) return false;
      this.#reported.set(`${isHttps} ${used}`, now + REPORT_MS);
    }
    return true;
  }
}

/** Suites and components can both have slashes, so this yields each reading of a URL. The watcher knows the suites. */
function* aptListsOf(key: ResourceKey): Generator<{ suite: string; list: string }> {
  const [, dists = '', way = ''] = APT_LIST.exec(key) ?? [];
  const folders = way.split(/(?<=\/)/);
  for (let at = 1; at < folders.length - 1; at += 1) {
    const list = folders.slice(at).join('').replace(/%2b/gi, '+');
    if (list.length <= LIST_LENGTH_MAX) yield { suite: dists + folders.slice(0, at).join(''), list };
  }
}
