import { START_SEGMENTS } from './outline.ts';

/** A file that a playlist or manifest names. Keys for decryption are never among them. */
export interface FilmPart {
  readonly reference: string;
  /** URL against which `reference` is resolved. */
  readonly base: string;
  readonly isPlaylist?: boolean;
  /** Set for a file with media: the number of its rendition in this playlist. */
  readonly track?: number;
  /** Whether a player of some rendition needs it to begin. */
  readonly isStart: boolean;
  /** Set if the player begins with a range of the file: the end of that range. */
  readonly bytes?: number | undefined;
}

/**
 * Yields the files of all renditions, and undefined where its caller may pause. With `isWhole`, also those after the start.
 * Returns whether the stream is live. It then yields no segments, because those of its start do not exist yet.
 * Throws `INPUT_MALFORMED` if the segments cannot be known.
 */
export type FilmScanner = (
  text: string,
  url: string,
  isWhole: boolean,
) => Generator<FilmPart | undefined, boolean>;

/** Maximum number of files of a film. Three hours in 30 renditions, with segments of two seconds, take two thirds. */
export const FILM_FILES_MAX = 250_000;

export const segmentsWanted = (isWhole: boolean): number => (isWhole ? FILM_FILES_MAX + 1 : START_SEGMENTS);
