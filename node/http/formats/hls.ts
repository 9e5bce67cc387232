import { membersOf } from '../semantics/fields.ts';
import { LIVE_SEGMENTS, type Outline, SEGMENTS_MAX } from './outline.ts';

/** Lines that are read in one step. */
const STEP = 256;
/** Longer lines are skipped, characters. */
const LINE_MAX = 4_096;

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
    const [, tag, value = ''] = /^#EXT-X-([A-Z-]+):?(.*)/.exec(line.trimEnd()) ?? [];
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

/** Returns a value from an attribute list, without quotes. */
const attribute = (list: string, name: string): string | undefined =>
  membersOf([list])
    .find((member) => member.startsWith(`${name}=`))
    ?.slice(name.length + 1)
    .replaceAll('"', '');
