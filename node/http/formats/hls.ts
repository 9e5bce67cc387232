import { membersOf } from '../semantics/fields.ts';
import { type FilmPart, type FilmScanner, segmentsWanted } from './film.ts';
import { LIVE_SEGMENTS, type Outline, SEGMENTS_MAX, START_SEGMENTS } from './outline.ts';

/** Lines that are read in one step. */
const STEP = 256;
/** Longer lines are skipped, characters. */
const LINE_MAX = 4_096;
const TAG = /^#EXT-X-([A-Z-]+):?(.*)/;
/** The tags that name a playlist in an attribute. Players need those for seeking only later. */
const PLAYLIST_TAGS = new Map([
  ['MEDIA', { isStart: true }],
  ['I-FRAME-STREAM-INF', { isStart: false }],
  ['IMAGE-STREAM-INF', { isStart: false }],
]);

/** Finds the segments of an HLS media playlist, or the default renditions of a master playlist (RFC 8216). */
export function* scanHls(text: string, outline: Outline): Generator<void, void> {
  if (!text.startsWith('#EXTM3U')) return;
  const uris: string[] = [];
  /** The last value of each tag. */
  const tags = new Map<string, string>();
  let count = 0;
  for (const [line] of text.matchAll(/\S.*/g)) {
    if (++count % STEP === 0) yield;
    if (line.length > LINE_MAX) continue;
    const [, tag, value = ''] = TAG.exec(line.trimEnd()) ?? [];
    if (tag) tags.set(tag, value);
    else if (!line.startsWith('#') && !tags.delete('GAP')) uris.push(line.trimEnd());
    const isInitialization = tag === 'MAP' && attribute(value, 'BYTERANGE') === undefined;
    if (isInitialization || (tag === 'MEDIA' && attribute(value, 'DEFAULT') === 'YES'))
      outline.add(attribute(value, 'URI'));
  }
  if (tags.has('STREAM-INF')) return outline.add(uris[0]);
  // Byte ranges refer to one large file, which may still be growing. Variables may depend on the client.
  if (tags.has('BYTERANGE') || tags.has('DEFINE')) return;
  const isLive = !tags.has('ENDLIST') && tags.get('PLAYLIST-TYPE') !== 'VOD';
  if (isLive) outline.updateMs = 1000 * (Number(tags.get('TARGETDURATION')) || 0);
  const segments = isLive ? uris.slice(-LIVE_SEGMENTS) : uris.slice(0, SEGMENTS_MAX);
  outline.tracks.push({ base: outline.base, segments, isDefault: true });
}

/** Finds the renditions of a master playlist, or the files of a media playlist. */
export const hlsFilm: FilmScanner = function* (text, base, isWhole) {
  const isLive = !/^#EXT-X-(?:STREAM-INF|ENDLIST|PLAYLIST-TYPE:VOD)/m.test(text);
  const variables = new Map<string | undefined, string | undefined>();
  const part = (uri: string, kind: Omit<FilmPart, 'reference' | 'base'>): FilmPart => ({
    reference: substituted(uri, variables),
    base,
    ...kind,
  });
  /** The tags since the last URL. */
  const tags = new Map<string, string>();
  let [segments, rangeEnd] = [0, 0];
  for (const [line] of text.matchAll(/\S.*/g)) {
    if (!isLive && segments >= segmentsWanted(isWhole)) break;
    yield;
    if (line.length > LINE_MAX) continue;
    const [, tag = '', value = ''] = TAG.exec(line.trimEnd()) ?? [];
    const uri = tag === 'MAP' || PLAYLIST_TAGS.has(tag) ? attribute(value, 'URI') : undefined;
    const isStart = segments < START_SEGMENTS;
    if (tag === 'DEFINE') variables.set(attribute(value, 'NAME'), attribute(value, 'VALUE'));
    else if (uri && tag === 'MAP')
      yield part(uri, { isStart, bytes: endOf(attribute(value, 'BYTERANGE'), 0) });
    else if (uri) yield part(uri, { isPlaylist: true, isStart, ...PLAYLIST_TAGS.get(tag) });
    else if (line.startsWith('#')) tags.set(tag, value);
    else {
      const bytes = endOf(tags.get('BYTERANGE'), rangeEnd);
      if (tags.has('STREAM-INF')) yield part(line.trimEnd(), { isPlaylist: true, isStart });
      else if (!isLive && !tags.has('GAP')) {
        yield part(line.trimEnd(), { isStart, bytes, track: 0 });
        segments += 1;
      }
      rangeEnd = bytes ?? 0;
      tags.clear();
    }
  }
  return isLive;
};

/** Replaces variables. Leaves those that are unknown, or that would turn one line into megabytes. */
function substituted(uri: string, variables: ReadonlyMap<string | undefined, string | undefined>): string {
  let added = 0;
  return uri.replace(/\{\$([\w-]+)\}/g, (whole, name: string) => {
    const value = variables.get(name) ?? whole;
    added += value.length;
    return added > LINE_MAX ? whole : value;
  });
}

/** Returns the end of a range `length@offset`. Without an offset, it begins at `previousEnd`. */
function endOf(range: string | undefined, previousEnd: number): number | undefined {
  const [, length, offset = previousEnd] = /^(\d{1,15})(?:@(\d{1,15}))?$/.exec(range ?? '') ?? [];
  return Number(length) + Number(offset) || undefined;
}

/** Returns a value from an attribute list, without quotes. */
const attribute = (list: string, name: string): string | undefined =>
  membersOf([list])
    .find((member) => member.startsWith(`${name}=`))
    ?.slice(name.length + 1)
    .replaceAll('"', '');
