import type { Headers } from '../history.ts';
import { type Mark, marksIn } from './marks.ts';
import type { Fault, Page, Plot, Purge, Visit } from './plot.ts';

// What has happened when a plot was played, which is all that the oracle sees. Times count from its start, ms.

export interface Request {
  readonly method: string;
  readonly target: string;
  /** With the client's address in X-Forwarded-For. */
  readonly headers: Headers;
  readonly body?: string | undefined;
}

/** A complete response of the application, before conditions and ranges apply. */
export interface Representation {
  readonly status: number;
  readonly headers: Headers;
  /** The member whom the origin has recognized, or `NOBODY`. */
  readonly member: number;
  readonly stamp: string;
}

/** A request at the origin. */
export interface Arrival {
  readonly id: number;
  readonly page: Page;
  /** The PoP that has sent it, if the origin can tell. */
  readonly sender: number | undefined;
  readonly request: Request;
  readonly at: number;
  /** Time that the page took until its head, ms. */
  readonly thinkMs: number;
  readonly whole: Representation;
  /** The head that was sent. */
  readonly status: number;
  readonly headers: Headers;
  readonly fault: Fault | 'refused' | 'quota' | undefined;
}

export interface Received {
  readonly status: number;
  readonly headers: Headers;
  readonly stamps: readonly Mark[];
  /** The offset and the length of the decoded body. */
  readonly start: number;
  readonly bytes: number;
  readonly isWhole: boolean;
  /** Whether the bytes are those of one body, at the stated offset. */
  readonly isIntact: boolean;
  /** The URL of the one-time picture in the body. */
  readonly picture: string | undefined;
}

export interface Exchange {
  readonly id: string;
  readonly page: Page;
  readonly visit: Visit;
  readonly request: Request;
  /** What the client had of the page before. */
  readonly copy: Received | undefined;
  readonly startedAt: number;
  /** Infinite while the client waits. */
  endedAt: number;
  received?: Received | undefined;
  pictureStatus?: number | undefined;
}

/** A mark that was found at a PoP. */
export interface Trace {
  readonly pop: number;
  readonly place: 'disk' | 'log' | 'messages';
  readonly mark: Mark;
}

export interface Recording {
  readonly plot: Plot;
  readonly exchanges: Exchange[];
  readonly arrivals: Arrival[];
  /** The purges that all PoPs have acknowledged. */
  readonly purges: (Purge & { readonly page: Page; readonly at: number; readonly endedAt: number })[];
  readonly traces: Trace[];
  /** The PoP that has got each one-time picture, by URL. */
  readonly spentPictures: Map<string, number | undefined>;
}

/** Records the marks in some data of a PoP. */
export function search(
  { traces }: Recording,
  pop: number,
  place: Trace['place'],
  data: string | Uint8Array,
): void {
  for (const mark of marksIn(data)) traces.push({ pop, place, mark });
}

export const newRecording = (plot: Plot): Recording => ({
  plot,
  exchanges: [],
  arrivals: [],
  purges: [],
  traces: [],
  spentPictures: new Map(),
});
