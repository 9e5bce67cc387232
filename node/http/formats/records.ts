import { type IndexParser, type Listed, malformed } from './listing.ts';
import { MarkupParser } from './markup.ts';

/** The texts within an element by their path, such as `versioning/release`, and attributes such as `location@href`. */
export type XmlRecord = Readonly<Record<string, string | undefined>>;

/** Returns a parser that calls `read` for each XML element at `path`, such as `repomd/data`, with the `wanted` values. */
export function recordParser(
  path: string,
  wanted: readonly string[],
  read: (record: XmlRecord) => Listed[],
): IndexParser {
  const markup = new MarkupParser({ xmlMode: true });
  const [root] = path.split('/');
  const names = new Map(wanted.map((name) => [path + (name.startsWith('@') ? name : `/${name}`), name]));
  /** The path of each open element. */
  const open: string[] = [];
  let record: Record<string, string | undefined> = {};
  let hasRoot = false;
  const note = (at: string, value: string | undefined): void => {
    const name = names.get(at);
    if (name) record[name] = value?.trim();
  };
  return {
    write(piece) {
      const events = markup.write(piece);
      if (markup.isTooDeep) throw malformed('its elements are nested too deeply');
      return events.flatMap((event) => {
        if (event.type === 'open') {
          if (open.length === 0 && event.name !== root) throw malformed(`its root element is not ${root}`);
          const at = open.length === 0 ? event.name : `${open.at(-1)}/${event.name}`.slice(0, 128);
          hasRoot = true;
          open.push(at);
          if (at === path) record = {};
          for (const [name, value] of Object.entries(event.attributes)) note(`${at}@${name}`, value);
        }
        if (event.type !== 'close') return [];
        const at = open.pop() ?? '';
        note(at, event.text);
        return at === path ? read(record) : [];
      });
    },
    end() {
      if (!hasRoot || open.length > 0) throw malformed('it is incomplete');
      return [];
    },
  };
}
