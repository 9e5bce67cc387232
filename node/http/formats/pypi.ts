import { hashOf, type IndexParser, type Listed, listed, malformed, UNCODED } from './listing.ts';
import { type Attributes, MarkupParser } from './markup.ts';

const hashIn = (text: string): Listed['hash'] => hashOf('sha256', /^sha256=(.*)/.exec(text)?.[1]);

const PURE = 'wheel';

/** Returns what the files for the same clients have in common, or undefined for a file that is no distribution. */
function seriesOf(file: string): string | undefined {
  if (/\.(?:tar\.gz|zip)$/.test(file)) return 'sdist';
  if (file.endsWith('-none-any.whl')) return PURE;
  if (!file.endsWith('.whl')) return undefined;
  const [python, abi, platforms = ''] = file.slice(0, -'.whl'.length).split('-').slice(-3);
  // Leave out the oldest supported system, as in `manylinux_2_28_x86_64`, because projects raise it now and then.
  const systems = platforms.split('.').map((tag) => tag.replace(/^(\w+?linux|macosx)(?:_\d+_\d+|\d+)/, '$1'));
  return `${abi === 'abi3' ? '' : `${python}-`}${abi}-${[...new Set(systems)].sort().join('.')}`;
}

/** Lists the distributions on the page of a project (PEP 503), each with its metadata. */
export function projectParser(url: string): IndexParser {
  const markup = new MarkupParser({ xmlMode: false });
  function filesOf(link: Attributes): Listed[] {
    const [file = '', fragment = ''] = (link.href ?? '').split('#');
    const series = seriesOf(file);
    if (series === undefined || link['data-yanked'] !== undefined) return [];
    const metadata = link['data-core-metadata'] ?? link['data-dist-info-metadata'] ?? 'false';
    return (metadata === 'false' ? [''] : ['', '.metadata']).flatMap((ending) =>
      listed(file + ending, url, {
        hash: hashIn(ending ? metadata : fragment),
        series: series + ending,
        choice: series === PURE ? 'default' : 'other',
        fields: UNCODED,
      }),
    );
  }
  return {
    write(piece) {
      const events = markup.write(piece);
      if (markup.isTooDeep) throw malformed('its elements are nested too deeply');
      return events.flatMap((event) =>
        event.type === 'open' && event.name === 'a' ? filesOf(event.attributes) : [],
      );
    },
    end: () => [],
  };
}
