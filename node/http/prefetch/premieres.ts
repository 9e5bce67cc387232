import { LRUCache } from 'lru-cache';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { coded } from '../../../protocol/core/errors.ts';
import { type Key16, key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { AnnouncedFile } from '../../../protocol/placement/replica-utility.ts';
import { hostName } from '../../../protocol/sites/key.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { Pace } from '../fills/fill.ts';
import { fillFor } from '../fills/fill-request.ts';
import type { Fills } from '../fills/fills.ts';
import { isSelectable, repeatedRequest } from '../fills/requests.ts';
import type { Fields } from '../semantics/fields.ts';
import { COMMON_ENCODINGS } from '../semantics/vary.ts';
import { type Film, type FilmFile, filmOf, isPlaylist, readPlaylist, unreadable } from './film.ts';
import type { Refresher } from './refresher.ts';
import { Renewals } from './renewals.ts';
import type { ReplicaFills } from './replica-fills.ts';
import { wholeBody } from './whole-body.ts';

// Premieres. An announcement names one URL, but the first viewer of a film waits for its playlists and for the first
// segments of the rendition that the player chooses. And a playlist that was replicated ten minutes before has expired.
//
// `master.m3u8` is announced for 18:00. From 17:50, each PoP replicates it, reads its own replica, and passes the playlists
// that it names to the replicator as announced too. When those arrive, their first segments follow. Around 18:00, the
// refresher keeps all of them fresh, and this file renews what the refresher has left, such as a 404 from before the release.
//
// - Only the announced URL travels between PoPs, so a film that changes before its start is followed.
// - The replicator decides what is replicated. This file only renews what is stored, and adds its other coding, within the
//   bandwidth of the replicator.

/** Memory for what stored playlists name, and the overhead of each key in it, bytes. */
const MEMORY_BYTES = 4 * 1024 * 1024;
const KEY_BYTES = 128;
/** Time after which a playlist is read again, real ms. The rules may have changed, or the last attempt has failed. */
const REREAD_MS = 60_000;
const UNREADABLE = 'a stored playlist cannot be read';

/** Clients that may need a variant of their own. */
interface Clients {
  readonly fields: Fields | undefined;
  takes(stored: StoredResponse): boolean;
}

const ANY: Clients = { fields: undefined, takes: () => true };
const BROWSERS: Clients = {
  fields: undefined,
  takes: ({ offer = COMMON_ENCODINGS }) => offer === COMMON_ENCODINGS,
};
/** Players such as ffmpeg accept no content coding, and many origins compress playlists and subtitles. */
const PLAYERS: Clients = {
  fields: [['accept-encoding', 'identity']],
  takes: ({ coding, offer }) => coding === 'identity' || offer === '',
};
const clientsOf = (isFilm: boolean): readonly Clients[] => (isFilm ? [BROWSERS, PLAYERS] : [ANY]);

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
  readonly isFilm?: boolean;
  /** See `Film.obstacle`. */
  readonly obstacle?: string | undefined;
}

interface Deps {
  readonly fills: Fills;
  readonly refresher: Refresher;
  readonly replication: ReplicaFills;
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
    for (const file of all) this.#keepFresh(file, pace).catch(this.#context.failed);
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

  async readiness(key16: Key16): Promise<Readiness> {
    const { start, obstacle } = await this.#start(key16);
    const files = start.length > 0 ? start : [{ key16, bytes: undefined }];
    let [stored, fresh] = [0, 0];
    for (const file of files) {
      const responses = (await this.#responses(file.key16)).filter((one) => this.#holds(one, file.bytes));
      const byClient = clientsOf(start.length > 0).map(({ takes }) => responses.filter(takes));
      stored += Number(byClient.every((some) => some.length > 0));
      fresh += Number(byClient.every((some) => some.some((one) => this.#isFresh(one))));
    }
    return { files: files.length, stored, fresh, isFilm: start.length > 0, obstacle };
  }

  async #keepFresh({ key16, isPart }: AnnouncedFile, pace: Pace): Promise<void> {
    const { refresher, replication } = this.#deps;
    const now = this.#context.deps.demand.now();
    const responses = await this.#responses(key16);
    const [any] = responses;
    const site = any && this.#siteOf(any.replica);
    if (!site) return;
    const isNear = ({ lifetimeMs }: StoredResponse) => refresher.announced.isNear(key16, lifetimeMs, now);
    for (const { takes, fields } of clientsOf(isPart || isPlaylist(any.replica.key, any.headers))) {
      const ready = responses.filter((one) => takes(one) && isSuccess(one) && this.#isFresh(one));
      for (const one of ready) refresher.watch(one, now);
      const isDue = responses.some((one) => isNear(one) || (isSuccess(one) && !responses.some(takes)));
      if (ready.length > 0 || !isDue) continue;
      // Ask for no slices: they stay valid with their head, and the replicator limits how many are stored.
      const how = { source: 'plan', pace, fields, isAnnounced: true, skipsPeers: true } as const;
      this.#renewals.add(`${key16} ${fields}`, async () => {
        const replica = await replication.copy(site, any.replica, how);
        return replica !== undefined && this.#context.stored(replica).status < 500;
      });
    }
  }

  async #read(site: Site, key: ResourceKey): Promise<Film | undefined> {
    const context = this.#context;
    const stored = (await this.#responses(key16Of(key, site.secret))).find(isSuccess);
    if (!stored) return undefined;
    const outgoing = repeatedRequest(context, site, stored.replica, { isNamed: true });
    if (!outgoing) return unreadable(UNREADABLE);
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
      .filter((replica) => isSelectable(replica.variant) && index.validity(replica) !== 'gone')
      .map((replica) => this.#context.stored(replica));
  }

  #holds(stored: StoredResponse, bytes = 0): boolean {
    return (
      isSuccess(stored) && (bytes === 0 || this.#context.deps.hasSlices?.(stored.replica, bytes) !== false)
    );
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
