import { type Attributes, markupEvents } from './markup.ts';
import { absolute, LIVE_SEGMENTS, type Outline, SEGMENTS_MAX, URL_MAX } from './outline.ts';

/** Maximum number of representations that are read. A live manifest keeps the last ones, of its newest period. */
const TRACKS_MAX = 32;
const LEVELS = new Set(['MPD', 'Period', 'AdaptationSet', 'Representation']);
const DURATION = /^P(?:0Y)?(?:0M)?(?:(\d+)D)?T?(?:(\d+)H)?(?:(\d+)M)?(?:([\d.]+)S)?$/;
const PLACEHOLDER = /\$(RepresentationID|Bandwidth|Number|Time|)(?:%0(\d\d?)d)?\$/g;
/** Maximum length of the value of a placeholder, characters. */
const VALUE_MAX = 128;

/** Consecutive segments of equal duration. Times are in units of the template's timescale. */
interface Run {
  /** Number of segments before this run. */
  readonly index: number;
  readonly time: number;
  readonly duration: number;
  readonly count: number;
}

/** An element of `LEVELS`, with the values inherited from its ancestors. */
interface Level {
  attributes: Attributes;
  base: string;
  /** Duration of the period, s; 0 if unknown. */
  seconds: number;
  /** Attributes of the segment templates, the innermost first. */
  templates: readonly Attributes[];
  timeline?: Run[];
  list?: string[];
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

function* representations(text: string, outline: Outline): Generator<void, Level[]> {
  const found: Level[] = [];
  const outer: Level[] = [];
  let level: Level = {
    attributes: {},
    base: outline.base,
    seconds: 0,
    templates: [],
    children: 0,
    isDefault: true,
  };
  for (const event of markupEvents(text, { xmlMode: true })) {
    if (event.type === 'pause') yield;
    else if (event.type === 'open') {
      const { name, attributes } = event;
      if (name === 'MPD' && attributes.type === 'dynamic')
        outline.updateMs = 1000 * secondsOf(attributes.minimumUpdatePeriod);
      if (LEVELS.has(name)) {
        outer.push(level);
        level = enter(level, name, attributes);
      } else addSegmentInfo(level, name, attributes);
    } else if (event.name === 'BaseURL')
      level.base = absolute(event.text.trim(), level.base)?.href ?? level.base;
    else if (LEVELS.has(event.name)) {
      if (event.name === 'Representation') found.push(level);
      level = outer.pop() ?? level;
    }
  }
  return found;
}

function enter(parent: Level, name: string, attributes: Attributes): Level {
  parent.children += 1;
  const seconds = secondsOf(attributes.mediaPresentationDuration ?? attributes.duration) || parent.seconds;
  // Players start with the first period, and play one representation of each adaptation set.
  const isDefault = parent.isDefault && (name === 'AdaptationSet' || parent.children === 1);
  return { ...parent, attributes, seconds, isDefault, children: 0 };
}

function addSegmentInfo(level: Level, name: string, attributes: Attributes): void {
  if (name === 'SegmentTemplate') level.templates = [attributes, ...level.templates].slice(0, LEVELS.size);
  else if (name === 'SegmentTimeline') level.timeline = [];
  else if (name === 'S') level.timeline?.push(runAfter(level.timeline.at(-1), attributes));
  else if (name === 'SegmentList') level.list = [];
  else if (name === 'SegmentURL' && attributes.media && !attributes.mediaRange)
    level.list?.push(attributes.media);
  else if (name === 'Initialization' && !attributes.range) level.initialization = attributes.sourceURL;
}

const runAfter = (last: Run | undefined, { t, d, r }: Attributes): Run => ({
  index: last ? last.index + last.count : 0,
  time: Number(t ?? (last ? last.time + last.count * last.duration : 0)),
  duration: Number(d),
  count: 1 + Math.max(0, Number(r) || 0),
});

/** Returns the first `limit` segments of a template, or the last ones if the stream is live. */
function* templated(level: Level, isLive: boolean, limit: number): Generator<void, string[]> {
  // Without a timeline, a live manifest does not state which segments are complete.
  const runs = level.timeline ?? (isLive ? [] : [wholePeriod(level)]);
  const first = isLive ? runs.reduce((sum, { count }) => sum + count, 0) - limit : 0;
  const startNumber = Number(inherited(level, 'startNumber') ?? 1);
  const segments: string[] = [];
  for (const { index, time, duration, count } of runs) {
    for (let at = Math.max(0, first - index); at < count && segments.length < limit; at += 1) {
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
  const duration = Number(inherited(level, 'duration'));
  const length = level.seconds * Number(inherited(level, 'timescale') ?? 1);
  return { index: 0, time: 0, duration, count: duration > 0 ? Math.ceil(length / duration) : 0 };
}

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

const inherited = ({ templates }: Level, name: string): string | undefined =>
  templates.find((template) => name in template)?.[name];

/** Parses an ISO 8601 duration. Returns 0 if it is missing or invalid. */
function secondsOf(duration = ''): number {
  const [, days = 0, hours = 0, minutes = 0, seconds = 0] = DURATION.exec(duration) ?? [];
  return ((Number(days) * 24 + Number(hours)) * 60 + Number(minutes)) * 60 + Number(seconds) || 0;
}
