import { type Edition, editionAt, FIRST_REVISION, type Revision, type Target } from './editions.ts';
import type { Action, Person, Plot, Read, ServerName, Visit } from './plot.ts';

/** Virtual ms since the first step could begin. `end` is infinite until it is known. */
export interface Period {
  readonly start: number;
  end: number;
}

/** Bytes of a response that follow each other in some editions. Only a very short run fits more than one. */
export interface Run {
  bytes: number;
  editions: readonly Edition[];
}

/** A request of a client, and what it got. */
export interface Exchange extends Period, Target {
  readonly visit: Visit;
  readonly read: Read;
  readonly address: string;
  /** Whether its User-Agent says that it plays media. */
  readonly isPlayer: boolean;
  /** The condition that it has sent. */
  readonly condition: string | undefined;
  head?: { readonly at: number; readonly status: number; readonly headers: ReadonlyMap<string, string> };
  /** When the PoP had ended the response. The client may need longer for its last bytes. */
  servedAt?: number;
  /** The position of the body in its file. */
  offset: number;
  /** The bytes of a 200 or 206 that the connection has taken, and those that the client has read. */
  takenBytes: number;
  bytes: number;
  /** The time of each piece, and `takenBytes` after it. */
  readonly progress: (readonly [at: number, bytes: number])[];
  readonly runs: Run[];
  /** `lost` if its PoP was down, or has crashed. Absent if it never ended. */
  ending?: 'whole' | 'cut' | 'left' | 'lost';
}

/** A request at an origin, and what that sent. */
export interface Fetch extends Period, Target {
  readonly pop: number;
  readonly server: ServerName;
  readonly method: string;
  readonly headers: Readonly<Record<string, string | undefined>>;
  readonly person: Person;
  /** Whether it says that no client has sent it. */
  readonly isBackground: boolean;
  status: number;
  edition?: Edition;
  offset: number;
  length: number;
  bytes: number;
  /** Time in which its body was read without a pause. */
  flowingMs: number;
  /** Why the origin has failed it. `crowded` is a client with too many responses, and `timeout` a PoP that stopped reading. */
  fault?: 'break' | 'stall' | 'outage' | 'crowded' | 'timeout';
}

/** A step other than a visit, for as long as it lasts. A write or purge lasts until it is confirmed. */
export interface Event extends Period {
  readonly action: Exclude<Action, Visit>;
  readonly path: string | undefined;
  isConfirmed?: boolean;
}

export interface Leftover {
  readonly pop: number;
  readonly what: string;
  readonly count: number;
}

/** All that the oracles know of a run. */
export interface History {
  readonly plot: Plot;
  readonly exchanges: Exchange[];
  readonly fetches: Fetch[];
  readonly events: Event[];
  /** By path, for the copies that have changed. */
  readonly revisions: Map<string, readonly Revision[]>;
  /** The bytes of bodies that each PoP has got from other PoPs, and those of them that it has pulled from their stores. */
  readonly peerBytes: number[];
  readonly pulledBytes: number[];
  /** What the PoPs have counted, by metric and labels. */
  readonly counts: Map<string, number>;
  /** What was still in use long after the last client had gone. */
  readonly leftovers: Leftover[];
}

export const newHistory = (plot: Plot): History => ({
  plot,
  exchanges: [],
  fetches: [],
  events: [],
  revisions: new Map(),
  peerBytes: Array.from({ length: plot.setup.pops }, () => 0),
  pulledBytes: Array.from({ length: plot.setup.pops }, () => 0),
  counts: new Map(),
  leftovers: [],
});

export const revisionsOf = ({ revisions }: History, path: string): readonly Revision[] =>
  revisions.get(path) ?? [FIRST_REVISION];

/** Returns all editions that a URL has had so far, for any person. */
export function editionsOf(history: History, target: Target): Edition[] {
  const people: Person[] = target.file.audience === 'public' ? ['guest'] : ['guest', 'ann', 'bob'];
  const editions = revisionsOf(history, target.path).flatMap((revision) =>
    (['own', 'second'] as const).flatMap((server) =>
      people.flatMap((person) => editionAt(server, history.plot.setup, target, revision, person) ?? []),
    ),
  );
  return [...new Map(editions.map((edition) => [edition.name, edition])).values()];
}

/** Whether two periods share a moment, or would if the first lasted `lingerMs` longer. */
export const overlap = (one: Period, other: Period, lingerMs = 0): boolean =>
  one.start <= other.end && other.start <= one.end + lingerMs;

export const cacheStatusOf = ({ head }: Exchange): string => head?.headers.get('cache-status') ?? '';
