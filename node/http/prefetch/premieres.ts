import { LRUCache } from 'lru-cache';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { coded } from '../../../protocol/core/errors.ts';
import { type Key16, key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { Scheme } from '../../../protocol/demand/announcement.ts';
import type { AnnouncedFile } from '../../../protocol/placement/replica-utility.ts';
import { effectiveRulesOfKey } from '../../../protocol/sites/effective-rules.ts';
import { hostName } from '../../../protocol/sites/key.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Lookup } from '../cache/lookup.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { Pace } from '../fills/fill.ts';
import { fillFor } from '../fills/fill-request.ts';
import type { Fills } from '../fills/fills.ts';
import { isSelectable, repeatedRequest } from '../fills/requests.ts';
import { type Film, type FilmFile, filmOf, isPlaylist, readPlaylist, unreadable } from './film.ts';
import type { Refresher } from './refresher.ts';
import { Renewals } from './renewals.ts';
import { answered, type ReplicaFills } from './replica-fills.ts';
import type { UsualScheme } from './usual-scheme.ts';
import { differsByViewer, type Viewer, type Viewing, viewingOf } from './viewers.ts';
import { wholeBody } from './whole-body.ts';

// Premieres. An announcement names one URL, but the first viewer of a film waits for its playlists and for the first
// segments of the rendition that the player chooses. And a playlist that was replicated ten minutes before has expired.
//
// `master.m3u8` is announced for 18:00. From 17:50, each PoP replicates it, reads its own replica, and passes the playlists
// that it names to the replicator as announced too. When those arrive, their first segments follow. Around 18:00, the
// refresher keeps all of them fresh, and this file renews what the refresher has left, such as a 404 from before the release.
//
// - Only the announced URL travels between PoPs, so a film that changes before its start is followed.
// - The replicator decides what is replicated. This file only renews what is stored, and adds the variants that its first
//   viewers would miss (`viewers.ts`), within the bandwidth of the replicator.
// - A file is ready if the lookup finds a fresh response for each of these viewers.

/** Memory for what stored playlists name, and the overhead of each key in it, bytes. */
const MEMORY_BYTES = 4 * 1024 * 1024;
const KEY_BYTES = 128;
/** Time after which a playlist is read again, real ms. The rules may have changed, or the last attempt has failed. */
const REREAD_MS = 60_000;
const UNLISTED = 'it varies by Origin, so `cors` must list each website in full';
const UNREADABLE = 'a stored playlist cannot be read';

export interface StartFile extends FilmFile {
  readonly key16: Key16;
  readonly site: Site;
}

/** An announced file, with its name if a stored playlist has named it. */
export type PremiereFile = AnnouncedFile & { readonly named?: StartFile };

/** How much of what the first client of a resource needs is at this PoP. Numbers of files. */
export interface Readiness {
  readonly files: number;
  readonly stored: number;
  /** Those of `stored` that a client gets without a revalidation. */
  readonly fresh: number;
  /** Those of `stored` that have expired although their time is near, or that have no lifetime. */
  readonly overdue: number;
  readonly isFilm: boolean;
  /** Why waiting may not be enough. */
  readonly obstacle: string | undefined;
  /** Whether a player on another host would miss, because neither the site nor its origin has CORS for it. */
  readonly needsCors: boolean;
}

interface Deps {
  readonly fills: Fills;
  readonly lookup: Lookup;
  readonly refresher: Refresher;
  readonly scheme: UsualScheme;
  readonly replication: ReplicaFills;
}

/** What the first viewers of a file get, and all that is stored of it. */
interface Viewed extends Viewing {
  readonly site: Site;
  readonly responses: readonly [StoredResponse, ...StoredResponse[]];
}

/** Finds what the first clients of announced resources need, and has it fresh at their start. */
export class Premieres {
  readonly #context: EdgeContext;
  readonly #deps: Deps;
  readonly #playlists = new LRUCache<string, Film & { readonly until: number }>({
    maxSize: MEMORY_BYTES,
    sizeCalculation: ({ files }, id) =>
      files.reduce((sum, { key }) => sum + key.length + KEY_BYTES, id.length + KEY_BYTES),
  });
  readonly #renewals: Renewals;

  constructor(context: EdgeContext, deps: Deps) {
    this.#context = context;
    this.#deps = deps;
    this.#renewals = new Renewals(context.deps.clock);
  }

  /** Replaces the announcements that are in effect. Returns them with the files that their stored playlists name. */
  async prepare(announced: readonly AnnouncedFile[], pace: Pace): Promise<PremiereFile[]> {
    const all: PremiereFile[] = [];
    for (const file of announced) {
      const [, ...parts] = await this.startOf(file.key16);
      all.push(file);
      for (const named of parts) {
        const { key16, bytes } = named;
        const lacksSlices = !!bytes && !(await this.#responses(key16)).some((one) => this.#holds(one, bytes));
        all.push({ ...file, key16, bytes, lacksSlices, isPart: true, named });
      }
    }
    this.#deps.refresher.announced.replace(all);
    for (const file of new Map(all.map((one) => [one.key16, one])).values())
      this.#keepFresh(file, pace).catch(this.#context.failed);
    return all;
  }

  /**
   * Returns a stored playlist and the files of its start, as far as its playlists are stored too. Returns none for any
   * other resource.
   */
  async startOf(key16: Key16): Promise<StartFile[]> {
    return (await this.#start(key16)).start;
  }

  async #start(key16: Key16): Promise<{ start: StartFile[]; obstacle?: string | undefined }> {
    const playlist = (await this.#responses(key16)).find(isSuccess)?.replica;
    const site = playlist && this.#siteOf(playlist);
    if (!site || !isPlaylist(playlist.key, playlist.headers)) return { start: [] };
    const { files, obstacle } = await filmOf(playlist.key, 'start', (key) => this.#read(site, key)).catch(
      failed,
    );
    return {
      start: files.map((file) => ({ ...file, site, key16: key16Of(file.key, site.secret) })),
      obstacle,
    };
  }

  /** Whether some client would get a stored response for a resource without a revalidation. */
  async isFresh(key16: Key16): Promise<boolean> {
    const replicas = await this.#context.deps.index.load(key16, true);
    return replicas.some((replica) => this.#isFresh(this.#context.stored(replica)));
  }

  /** `schemes` are those of its announcements. */
  async readiness(key16: Key16, schemes: readonly Scheme[] = []): Promise<Readiness> {
    const { start, obstacle: ofFilm } = await this.#start(key16);
    const isFilm = start.length > 0;
    const files = isFilm ? start : [{ key16, bytes: undefined }];
    const found = { stored: 0, fresh: 0, overdue: 0, obstacle: ofFilm, needsCors: false };
    for (const file of files) {
      const viewed = await this.#view(file.key16, schemes, isFilm);
      if (viewed?.otherHosts?.hasCors) found.obstacle ??= UNLISTED;
      else if (viewed?.otherHosts) found.needsCors = true;
      const got = viewed?.viewers.map(({ stored }) => stored) ?? [undefined];
      if (!got.every((one): one is StoredResponse => !!one && this.#holds(one, file.bytes))) {
        const why = this.#whyMissed(file.key16, viewed);
        found.obstacle ??= why && (file.key16 === key16 ? why : `${why} for a part`);
        continue;
      }
      const expired = got.filter((one) => !this.#isFresh(one));
      found.stored += 1;
      found.fresh += Number(expired.length === 0);
      found.overdue += Number(expired.some((one) => one.lifetimeMs === 0 || this.#isNear(one)));
    }
    return { ...found, files: files.length, isFilm };
  }

  /** Returns undefined while it is only a matter of time. */
  #whyMissed(key16: Key16, viewed: Viewed | undefined): string | undefined {
    const failure = this.#deps.replication.failureOf(key16);
    if (failure || !viewed) return failure;
    const error = viewed.viewers.find(({ stored }) => stored && !isSuccess(stored))?.stored;
    if (error) return answered(error.status);
    const { settings } = effectiveRulesOfKey(viewed.site, viewed.responses[0].replica.key);
    const name = viewed.responses.flatMap(({ names }) => names).find((one) => differsByViewer(one, settings));
    return name && `it varies by ${name}`;
  }

  /** Returns undefined if nothing is stored. */
  async #view(key16: Key16, schemes: readonly Scheme[], isPart = false): Promise<Viewed | undefined> {
    const { index } = this.#context.deps;
    const replicas = (await index.load(key16)).filter((replica) => index.validity(replica) !== 'gone');
    const [any, ...others] = replicas.map((replica) => this.#context.stored(replica));
    const site = any && this.#siteOf(any.replica);
    if (!site) return undefined;
    const { key } = any.replica;
    const overHttps = this.#deps.scheme.forAnnounced(site, schemes);
    const file = { site, key, key16, isOfFilm: isPart || isPlaylist(key, any.headers) };
    return { ...viewingOf(this.#deps, file, overHttps, replicas), site, responses: [any, ...others] };
  }

  async #keepFresh(file: AnnouncedFile, pace: Pace): Promise<void> {
    const { refresher } = this.#deps;
    const viewed = await this.#viewAnnounced(file);
    const now = this.#context.deps.demand.now();
    for (const { stored } of viewed?.viewers ?? [])
      if (stored && isSuccess(stored) && this.#isFresh(stored)) refresher.watch(stored, now);
    if (viewed && this.#firstDue(file, viewed)) this.#renewals.add(file.key16, () => this.#renew(file, pace));
  }

  #viewAnnounced({ key16, isPart }: AnnouncedFile): Promise<Viewed | undefined> {
    return this.#view(key16, this.#deps.refresher.announced.schemesOf(key16), isPart);
  }

  /** Fetches for one viewer after the other, because one response mostly serves all. Returns whether none is left. */
  async #renew(file: AnnouncedFile, pace: Pace): Promise<boolean> {
    const tried = new Set<string>();
    for (;;) {
      const viewed = await this.#viewAnnounced(file);
      const due = viewed && this.#firstDue(file, viewed);
      if (!due) return true;
      const { isHttps, fields, stored } = due;
      if (tried.size === tried.add(`${isHttps} ${fields}`).size) return false;
      const replica = await this.#deps.replication.copy(viewed.site, viewed.responses[0].replica, {
        source: 'plan',
        pace,
        isHttps,
        fields,
        bytes: this.#extentOf(file, viewed),
        isAnnounced: true,
        skipsPeers: true,
        // A parent would repeat the same error for as long as that is fresh.
        isLocal: stored && stored.status < 500 && !isSuccess(stored),
      });
      if (!replica) return false;
    }
  }

  /** Returns a viewer that would miss or get an error, or whose response has expired near its time. */
  #firstDue(file: AnnouncedFile, viewed: Viewed): Viewer | undefined {
    const bytes = this.#extentOf(file, viewed);
    return viewed.viewers.find(
      ({ stored }) =>
        !stored || !this.#holds(stored, bytes) || (!this.#isFresh(stored) && this.#isNear(stored)),
    );
  }

  /** Returns how many bytes a variant gets: only those that the replicator has granted another, because it sets the limits. */
  #extentOf({ bytes = this.#context.deps.extentMax?.() ?? 0 }: AnnouncedFile, { responses }: Viewed): number {
    return responses.some((one) => one.file && this.#holds(one, bytes)) ? bytes : 0;
  }

  #isNear({ replica, lifetimeMs }: StoredResponse): boolean {
    return this.#deps.refresher.announced.isNear(replica.key16, lifetimeMs, this.#context.deps.demand.now());
  }

  async #read(site: Site, key: ResourceKey): Promise<Film | undefined> {
    const context = this.#context;
    const stored = (await this.#responses(key16Of(key, site.secret))).find(isSuccess);
    if (!stored) return undefined;
    const outgoing =
      repeatedRequest(context, site, stored.replica, { isNamed: true }) ??
      this.#deps.replication.requestFor(site, stored.replica, { isAnnounced: true });
    const id = `${stored.replica.content} ${stored.file?.size} ${key}`;
    const { clock } = context.deps;
    const known = this.#playlists.get(id);
    if (known && clock.monotonic() < known.until) return known;
    const body = wholeBody(context, this.#deps.fills, fillFor('part', outgoing), stored);
    const film = await readPlaylist({ site, key }, { headers: stored.headers, body }, 'start', clock).catch(
      failed,
    );
    this.#playlists.set(id, { ...film, until: clock.monotonic() + REREAD_MS });
    return film;
  }

  /** Returns the stored responses that are meant for all clients. One for a single client may name its own files. */
  async #responses(key16: Key16): Promise<StoredResponse[]> {
    const { index } = this.#context.deps;
    return (await index.load(key16))
      .filter((replica) => index.validity(replica) !== 'gone')
      .map((replica) => this.#context.stored(replica))
      .filter((stored) => isSelectable(stored.replica.variant) || this.#isForAnnouncement(stored));
  }

  /** Whether an announcement selects a response, as it does if that varies by a field which a rule fixes or removes. */
  #isForAnnouncement(stored: StoredResponse): boolean {
    const site = this.#siteOf(stored.replica);
    const request = site && this.#deps.replication.requestFor(site, stored.replica, { isAnnounced: true });
    return !!request && stored.selectedBy(request.lines);
  }

  #holds(stored: StoredResponse, bytes = this.#context.deps.extentMax?.() ?? 0): boolean {
    const { hasSlices } = this.#context.deps;
    return isSuccess(stored) && (!stored.file || bytes === 0 || hasSlices?.(stored.replica, bytes) !== false);
  }

  #isFresh(stored: StoredResponse): boolean {
    const { index, demand } = this.#context.deps;
    return stored.validity(index) === 'valid' && stored.fresh(demand.now());
  }

  #siteOf({ key, site: id }: Replica): Site | undefined {
    const site = this.#context.deps.site(hostName(key.slice(0, key.indexOf('/'))));
    return site?.id === id && this.#context.audience.allowsSelf(site) ? site : undefined;
  }
}

function failed(error: unknown): Film {
  const { code, message } = coded(error);
  return unreadable(code === 'INPUT_MALFORMED' ? message : UNREADABLE);
}

const isSuccess = ({ status }: StoredResponse): boolean => status === 200;
