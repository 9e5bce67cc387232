import { hashOf, type IndexParser, type Listed, listed, malformed, UNCODED } from './listing.ts';
import { type Attributes, MarkupParser } from './markup.ts';

const hashIn = (text: string): Listed['hash'] => hashOf('sha256', /^sha256=(.*)/.exec(text)?.[1]);

/** Lists only the pure-Python wheels on the page of a project (PEP 503). Platform wheels are too many to prefetch. */
export function projectParser(url: string): IndexParser {
  const markup = new MarkupParser({ xmlMode: false });
  let lastFile: string | undefined;
  function filesOf(link: Attributes): Listed[] {
    const [wheel = '', fragment = ''] = (link.href ?? '').split('#');
    if (/\.(?:whl|tar\.gz)$/.test(wheel)) lastFile = wheel;
    if (!wheel.endsWith('-none-any.whl') || link['data-yanked'] !== undefined) return [];
    const metadata = link['data-core-metadata'] ?? link['data-dist-info-metadata'] ?? 'false';
    return (metadata === 'false' ? [''] : ['', '.metadata']).flatMap((ending) =>
      listed(wheel + ending, url, {
        hash: hashIn(ending ? metadata : fragment),
        series: `wheel${ending}`,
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
    end: () => listed(lastFile, url, { isExample: true }),
  };
}
