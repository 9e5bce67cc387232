import { hashOf, type IndexParser, listed, sizeOf, UNCODED } from './listing.ts';
import { recordParser } from './records.ts';

/** Finds the list of packages in `repomd.xml`, and the lists that dnf reads with it. It prefers their zchunk forms. */
export function repomdParser(url: string): IndexParser {
  const root = new URL('..', url).href;
  const wanted = ['@type', 'location@href', 'checksum', 'checksum@type', 'size'];
  return recordParser('repomd/data', wanted, (data) => {
    const { '@type': type = '', 'location@href': href } = data;
    const hash = hashOf(data['checksum@type'] ?? '', data.checksum);
    const facts = { hash, series: type, size: sizeOf(data.size), fields: UNCODED };
    // A list without its hash in its name is revalidated each time, so prefetching it would save nothing.
    const isPrefetched =
      /^(?:primary|filelists|updateinfo)(?:_zck)?$/.test(type) && hash && href?.includes(hash.hex);
    const parser = (): IndexParser => primaryParser(root);
    return [
      ...(type === 'primary' ? listed(href, root, { ...facts, isIndex: true, parser }) : []),
      ...(isPrefetched ? listed(href, root, facts) : []),
    ];
  });
}

function primaryParser(root: string): IndexParser {
  const wanted = [
    'name',
    'arch',
    'location@href',
    'location@xml:base',
    'size@package',
    'checksum',
    'checksum@type',
  ];
  return recordParser('metadata/package', wanted, (pack) => {
    const { name = '', arch, 'location@href': href, 'location@xml:base': base = root } = pack;
    if (!href || arch === 'src' || /-debug(?:info|source)$/.test(name)) return [];
    return listed(asDnfRequests(href), base.replace(/\/?$/, '/'), {
      size: sizeOf(pack['size@package']),
      hash: hashOf(pack['checksum@type'] ?? '', pack.checksum),
      series: `${name} ${arch}`,
      fields: UNCODED,
    });
  });
}

/** dnf escapes the plus sign, which makes it another key. */
const asDnfRequests = (href: string): string =>
  href.includes('://') ? href : href.replace(/[%+^:?#]/g, encodeURIComponent);
