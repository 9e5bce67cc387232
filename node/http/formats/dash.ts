import { PresageError } from '../../../protocol/core/errors.ts';
import { FILM_FILES_MAX, type FilmScanner, segmentsWanted } from './film.ts';
import { type Attributes, MarkupParser } from './markup.ts';
import { absolute, LIVE_SEGMENTS, Outline, SEGMENTS_MAX, START_SEGMENTS, URL_MAX } from './outline.ts';

/** Maximum number of representations that are read. A live manifest keeps the last ones, of its newest period. */
const TRACKS_MAX = 32;
const LEVELS = new Set(['MPD', 'Period', 'AdaptationSet', 'Representation']);
const DURATION = /^P(?:0Y)?(?:0M)?(?:(\d+)D)?T?(?:(\d+)H)?(?:(\d+)M)?(?:([\d.]+)S)?$/;
const PLACEHOLDER = /\$(RepresentationID|Bandwidth|Number|Time|)(?:%0(\d\d?)d)?\$/g;
/** Maximum length of a number, and of the value of a placeholder, characters. */
const VALUE_MAX = 128;
/** The start of a representation that is one file: room for its index, bytes, and the time of its first segments, s. */
const INDEX_BYTES = 1024 * 1024;
const START_S = 10 * START_SEGMENTS;

/** Consecutive segments of equal duration. Times are in units of the template's timescale. */
interface Run {
  /** Number of segments before this run. */
  readonly index: number;
  readonly time: number;
  readonly duration: number;
  readonly count: number;
}

/** Times in the presentation, s. `end` is 0 if it is unknown. */
interface Period {
  readonly start: number;
  end: number;
}

/** An element of `LEVELS`, with the values inherited from its ancestors. */
interface Level {
  attributes: Attributes;
  base: string;
  /** Whether the element has had a `BaseURL`. Further ones are alternatives for the case that it fails. */
  hasBase: boolean;
  /** Shared by the levels of a period, because the next period can still change it. */
  period: Period;
  /** The adaptation set's `video`, `audio` or `text`, if it states one. */
  kind: string | undefined;
  /** Attributes of the segment templates, the innermost first. */
  templates: readonly Attributes[];
  /** Attributes of the elements `S`. */
  timeline?: Attributes[];
  list?: string[];
  /** The files of which a list names ranges. */
  rangedFiles?: Set<string>;
  initialization?: string | undefined;
  children: number;
  isDefault: boolean;
}

/** Finds the segments of a DASH manifest (ISO/IEC 23009-1), from templates, timelines and lists. */
export function* scanDash(text: string, outline: Outline): Generator<void, void> {
  const all = yield* representations(text, outline);
  const isLive = outline.updateMs !== undefined;
  const kept = isLive ? all.slice(-TRACKS_MAX) : all.slice(0, TRACKS_MAX);
  const limit = isLive ? LIVE_SEGMENTS : Math.floor(SEGMENTS_MAX / kept.length);
  for (const level of kept) {
    const { base, isDefault, list } = level;
    if (isDefault) outline.add(level.initialization ?? expand(level, 'initialization'), base);
    const listed = isLive ? list?.slice(-limit) : list?.slice(0, limit);
    outline.tracks.push({ base, isDefault, segments: listed ?? (yield* templated(level, isLive, limit)) });
    yield;
  }
}

/** Finds the files of all representations. A film starts with its first period. */
export const dashFilm: FilmScanner = function* (text, url, isWhole) {
  const outline = new Outline(url);
  const all = yield* representations(text, outline);
  const isLive = outline.updateMs !== undefined;
  const limit = segmentsWanted(isWhole);
  for (const [track, level] of all.entries()) {
    yield;
    const { base, list, templates, rangedFiles = [], attributes } = level;
    const isStart = level.period === all.at(isLive ? -1 : 0)?.period;
    if (!isStart && !isWhole) continue;
    const initialization = level.initialization ?? expand(level, 'initialization');
    if (initialization) yield { reference: initialization, base, isStart };
    if (isLive) continue;
    const segments = list?.slice(0, limit) ?? (yield* templated(level, false, limit));
    if (segments.length === 0 && level.period.end === 0 && inherited(level, 'media'))
      throw new PresageError('INPUT_MALFORMED', 'it states no duration, so its segments are unknown');
    for (const [index, reference] of segments.entries())
      yield { reference, base, isStart: isStart && index < START_SEGMENTS, track };
    const isOneFile = !list && templates.length === 0 && base !== url && !base.endsWith('/');
    const bytes = INDEX_BYTES + Math.ceil((START_S * Math.max(0, Number(attributes.bandwidth) || 0)) / 8);
    for (const reference of isOneFile ? [base] : rangedFiles)
      yield { reference, base, isStart, bytes, track };
  }
  return isLive;
};

function* representations(text: string, outline: Outline): Generator<undefined, Level[]> {
  const found: Level[] = [];
  const outer: Level[] = [];
  const playedKinds = new Set<string>();
  let period: Period | undefined;
  let level: Level = {
    attributes: {},
    base: outline.base,
    hasBase: false,
    period: { start: 0, end: 0 },
    kind: undefined,
    templates: [],
    children: 0,
    isDefault: true,
  };
  for (const event of new MarkupParser({ xmlMode: true }).steps(text)) {
    if (event.type === 'pause') yield;
    else if (event.type === 'open') {
      yield;
      const { name, attributes } = event;
      if (name === 'MPD' && attributes.type === 'dynamic')
        outline.updateMs = 1000 * secondsOf(attributes.minimumUpdatePeriod);
      if (LEVELS.has(name)) {
        outer.push(level);
        level = enter(level, name, attributes);
        if (name === 'Period') level.period = period = periodAfter(period, level);
      } else addSegmentInfo(level, name, attributes);
    } else if (event.name === 'BaseURL' && !level.hasBase) {
      level.base = absolute(event.text.trim(), level.base)?.href ?? level.base;
      level.hasBase = true;
    } else if (LEVELS.has(event.name)) {
      if (event.name === 'Representation') found.push({ ...level, isDefault: isPlayed(level, playedKinds) });
      if (found.length > FILM_FILES_MAX)
        throw new PresageError('INPUT_MALFORMED', `it has more than ${FILM_FILES_MAX} representations`);
      level = outer.pop() ?? level;
    }
  }
  return found;
}

function enter(parent: Level, name: string, attributes: Attributes): Level {
  parent.children += 1;
  const period =
    name === 'MPD' ? { start: 0, end: secondsOf(attributes.mediaPresentationDuration) } : parent.period;
  const kind = parent.kind ?? attributes.contentType ?? attributes.mimeType?.split('/')[0];
  // Players start with the first period, and play one representation of an adaptation set.
  const isDefault = parent.isDefault && (name === 'AdaptationSet' || parent.children === 1);
  return { ...parent, attributes, period, kind, isDefault, hasBase: false, children: 0 };
}

/** Returns the period that `level` opens, and ends the previous one at its start. */
function periodAfter(previous: Period | undefined, { attributes, period: whole }: Level): Period {
  const start = attributes.start === undefined ? (previous?.end ?? 0) : secondsOf(attributes.start);
  if (previous && start > previous.start) previous.end = start;
  return {
    start,
    end: attributes.duration === undefined ? whole.end : start + secondsOf(attributes.duration),
  };
}

/** Players start with one video track and one language, and without subtitles. Adds the track's kind to `played`. */
function isPlayed({ isDefault, kind }: Level, played: Set<string>): boolean {
  if (!isDefault || kind === undefined) return isDefault;
  if (played.has(kind) || (kind !== 'video' && kind !== 'audio')) return false;
  played.add(kind);
  return true;
}

function addSegmentInfo(level: Level, name: string, attributes: Attributes): void {
  if (name === 'SegmentTemplate') level.templates = [attributes, ...level.templates].slice(0, LEVELS.size);
  else if (name === 'SegmentTimeline') level.timeline = [];
  else if (name === 'S') level.timeline?.push(attributes);
  else if (name === 'SegmentList') Object.assign(level, { list: [], rangedFiles: new Set() });
  else if (name === 'SegmentURL' && attributes.mediaRange)
    level.rangedFiles?.add(attributes.media ?? level.base);
  else if (name === 'SegmentURL' && attributes.media) level.list?.push(attributes.media);
  else if (name === 'Initialization' && !attributes.range) level.initialization = attributes.sourceURL;
}

/** Yields the runs one by one, because thousands of representations may share a long timeline. */
function* runsOf(level: Level, timeline: readonly Attributes[]): Generator<Run> {
  const periodEnd = numberOf(inherited(level, 'presentationTimeOffset'), 0) + lengthOf(level);
  let last: Run | undefined;
  for (const [at, { t, d, r }] of timeline.entries()) {
    const time = numberOf(t, last ? last.time + last.count * last.duration : 0);
    const [duration, repeats] = [numberOf(d), numberOf(r)];
    // A negative `r` repeats until the next element, or until the end of the period.
    const until = numberOf(timeline[at + 1]?.t, periodEnd);
    const count = repeats < 0 ? segmentsIn(until - time, duration) : 1 + (repeats || 0);
    last = { index: last ? last.index + last.count : 0, time, duration, count };
    yield last;
  }
}

/** Returns the first `limit` segments of a template, or the last ones if the stream is live. */
function* templated(level: Level, isLive: boolean, limit: number): Generator<undefined, string[]> {
  // Without a timeline, a live manifest does not state which segments are complete.
  const runs = () => (level.timeline ? runsOf(level, level.timeline) : isLive ? [] : [wholePeriod(level)]);
  const startNumber = numberOf(inherited(level, 'startNumber'), 1);
  const numbered = numberOf(inherited(level, 'endNumber'), Number.POSITIVE_INFINITY) - startNumber + 1;
  let first = 0;
  if (isLive)
    for (const { index, count } of runs()) {
      first = Math.min(numbered, index + count) - limit;
      yield;
    }
  const segments: string[] = [];
  for (const { index, time, duration, count } of runs()) {
    if (segments.length >= limit) break;
    yield;
    for (let at = Math.max(0, first - index); at < count && segments.length < limit; at += 1) {
      if (index + at >= numbered) return segments;
      const segment = expand(level, 'media', {
        Number: startNumber + index + at,
        Time: time + at * duration,
      });
      if (segment === undefined) return segments;
      segments.push(segment);
      yield;
    }
  }
  return segments;
}

function wholePeriod(level: Level): Run {
  const duration = numberOf(inherited(level, 'duration'));
  return { index: 0, time: 0, duration, count: segmentsIn(lengthOf(level), duration) };
}

/** Returns the duration of the period in units of the timescale; not positive if it is unknown. */
const lengthOf = (level: Level): number =>
  (level.period.end - level.period.start) * numberOf(inherited(level, 'timescale'), 1);

/** The tolerance keeps a rounding error of the seconds from adding a segment that does not exist. */
const segmentsIn = (length: number, duration: number): number =>
  length > 0 && duration > 0 ? Math.ceil(length / duration - 1e-6) : 0;

/** Fills in a URL template. Returns undefined if it is missing or too long, or if a value is missing or inexact. */
function expand(level: Level, name: string, numbers: Record<string, number> = {}): string | undefined {
  const template = inherited(level, name);
  if (!template || template.length > URL_MAX) return undefined;
  const { id, bandwidth } = level.attributes;
  const texts: Attributes = { '': '$', RepresentationID: id, Bandwidth: bandwidth };
  let isValid = true;
  const url = template.replace(PLACEHOLDER, (_, variable: string, width = '0') => {
    const value = Number.isSafeInteger(numbers[variable]) ? String(numbers[variable]) : texts[variable];
    if (value !== undefined && value.length <= VALUE_MAX) return value.padStart(Number(width), '0');
    isValid = false;
    return '';
  });
  return isValid && url.length <= URL_MAX ? url : undefined;
}

/** A long text is no number, because each representation that inherits it would parse it again. */
const numberOf = (text: string | undefined, missing = Number.NaN): number =>
  text === undefined ? missing : text.length > VALUE_MAX ? Number.NaN : Number(text);

const inherited = ({ templates }: Level, name: string): string | undefined =>
  templates.find((template) => name in template)?.[name];

/** Parses an ISO 8601 duration. Returns 0 if it is missing or invalid. */
function secondsOf(duration = ''): number {
  const [, days = 0, hours = 0, minutes = 0, seconds = 0] = DURATION.exec(duration) ?? [];
  return ((Number(days) * 24 + Number(hours)) * 60 + Number(minutes)) * 60 + Number(seconds) || 0;
}
