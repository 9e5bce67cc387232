import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { below, sizeOf } from '../race/loads/load.ts';
import { isSampled, logOf, type Row } from './sample.ts';

const START_S = Date.UTC(2012, 1, 15) / 1000;
const HOUR_S = 3_600;
const VIEWS_PER_REQUEST = 1_200;
const CLIENTS = 50_000;
const PAGE_BYTES = { median: 45_000, spread: 0.7 };

/** The commit and folder that have the files from an hour of the week on. */
const FOLDERS: readonly (readonly [firstHour: number, folder: string])[] = [
  [0, '447134b31c0f729b58b680110cb183d9a00baeef'],
  [2, 'f09ea8d47c67ca068753b835d6a4c9dcb3061fe0/data'],
  [14, '47cf9bfbd91907550ea747598549631de1829e53/data'],
  [21, '707defd86a817e4d8898abd332334c7a35c637f1/data'],
  [29, '4b73ffcc63914d3e3eb501232528a1bbc9ff9f3a/data'],
  [37, '2ab638b7bd8e89706b84ae0cb9c0de8a42af843b/data'],
  [57, 'f56be00ddab16fff655b5c3078fe7a83a4ee7d27/data'],
  [149, '0ed96b29095f923b42bd04c490a6bbc34f74f8d0/data'],
  [152, '59d3ab50f0ccf05b0f007e5040a21d095c045fd4/data'],
];

export const WIKIPEDIA_SOURCES: readonly string[] = Array.from({ length: 7 * 24 }, (_, hour) => {
  const [, folder] = FOLDERS.findLast(([firstHour]) => firstHour <= hour)!;
  const name = new Date(1000 * (START_S + hour * HOUR_S)).toISOString().slice(0, 13).replace(/[-T]/g, '/');
  return `edsu/wikitrends/${folder}/${name}.json`;
});

/** Draws requests from each hour's view counts, for half of the articles. */
export function convertWikipedia(hours: readonly Buffer[]): Buffer {
  const random = seededRandom(1);
  const rows = hours.flatMap((json, hour) => {
    const pages: { page: string; count: string }[] = JSON.parse(json.toString());
    return pages.flatMap(({ page, count }): Row[] => {
      const url = `/wiki/${page.replace(/\s/g, '_')}`;
      // A colon marks other namespaces, such as that of the search.
      if (page === 'Main Page' || page.includes(':') || !isSampled(url, 8)) return [];
      return Array.from({ length: Math.floor(Number(count) / VIEWS_PER_REQUEST + random.float()) }, () => ({
        client: `${below(random, CLIENTS)}`,
        time: START_S + hour * HOUR_S + below(random, HOUR_S),
        url,
        bytes: sizeOf(url, PAGE_BYTES.median, PAGE_BYTES.spread),
      }));
    });
  });
  return logOf(rows);
}
