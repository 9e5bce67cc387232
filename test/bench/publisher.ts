import { byLongitude } from '../../node/cli/simulation/longitudes.ts';
import { type PublishedListing, withPublished } from '../../node/cli/simulation/published.ts';
import { type Trace, TraceBuilder, topLevelDomain } from '../../node/cli/simulation/trace.ts';
import { type Random, seededRandom } from '../../protocol/core/ports/random.ts';
import { readLog } from './traces.ts';

const HOUR_S = 3_600;
const WEEK_HOURS = 168;
/** Number of countries whose downloads are told apart. */
const COUNTRIES_MAX = 255;
/** Half-lives of the interest in a file, hours. Each family has one of them. */
const HALF_LIVES = [3, 12, 48];

/** How a site publishes, and who wants it. */
export interface Publisher {
  readonly seed: number;
  /** Each family is the edition for one of the countries with the most downloads. */
  readonly families: number;
  readonly filesPerDay: number;
  /** Share of a family's requests that come from all over the world. */
  readonly abroad: number;
  /** If set, each family passes to the next country after this many hours, as the reports of a tour do. */
  readonly movesAfterHours?: number;
}

/** The real downloads of CRAN: for each country its PoP and its requests in each hour of the week, and the sizes. */
export interface Audience {
  readonly countries: readonly {
    readonly pop: number;
    readonly hours: Float64Array;
    readonly total: number;
  }[];
  readonly sizes: Float64Array;
  readonly start: number;
  readonly pops: number;
}

export async function readAudience(pops: number): Promise<Audience> {
  const [popOf] = byLongitude(pops);
  const popOfCountry: number[] = [];
  const numbers = new Map<string, number>();
  const labelOf = (client: string) => {
    const country = topLevelDomain(client) ?? '';
    const pop = popOf(client);
    if (pop === undefined || (!numbers.has(country) && numbers.size >= COUNTRIES_MAX)) return 'other';
    if (!numbers.has(country)) numbers.set(country, popOfCountry.push(Number(pop)));
    return country;
  };
  numbers.set('other', 0);
  // The column `pop` of this trace numbers the countries, from 1.
  const log = await readLog('cran-downloads-2014-05.tsv.gz', undefined, [labelOf, numbers]);
  const start = HOUR_S * Math.floor((log.at[0] ?? 0) / HOUR_S);
  const hours = popOfCountry.map(() => new Float64Array(WEEK_HOURS));
  log.at.forEach((at, request) => {
    const own = hours[(log.pop[request] ?? 0) - 1];
    if (own) own[Math.floor((at - start) / HOUR_S) % WEEK_HOURS]! += 1;
  });
  const countries = hours
    .map((own, i) => ({
      pop: popOfCountry[i]!,
      hours: own,
      total: own.reduce((sum, count) => sum + count, 0),
    }))
    .sort((a, b) => b.total - a.total);
  return { countries, sizes: log.sizes, start, pops };
}

const exponential = (random: Random): number => -Math.log(1 - random.float());
const logNormal = (random: Random): number =>
  Math.exp(Math.sqrt(2 * exponential(random)) * Math.cos(2 * Math.PI * random.float()));

function pick<T>(items: readonly T[], weightOf: (item: T) => number, random: Random): T | undefined {
  let left = random.float() * items.reduce((sum, item) => sum + weightOf(item), 0);
  return items.find((item) => {
    left -= weightOf(item);
    return left < 0;
  });
}

/**
 * Two weeks of a site that publishes at random times of day and night. The requests for a family arrive at the real
 * hourly rates of its country, and choose among its files by their appeal, which is log-normal and fades.
 */
export function publishingSite({ countries, sizes, start, pops }: Audience, site: Publisher): Trace {
  const random = seededRandom(site.seed);
  const end = start + 2 * WEEK_HOURS * HOUR_S;
  const everyone = countries.reduce((sum, { total }) => sum + total, 0);
  const builder = new TraceBuilder();
  const listed = countries.slice(0, site.families).flatMap((first, family) => {
    const files: (PublishedListing & { readonly appeal: number })[] = [];
    for (let at = start; at < end; at += (exponential(random) * 24 * HOUR_S) / site.filesPerDay) {
      const bytes = sizes[Math.floor(random.float() * sizes.length)] ?? 1;
      const index = `site/${family}/`;
      files.push({ at, key: index + files.length, index, bytes, appeal: logNormal(random) });
    }
    const halfLifeS = HOUR_S * (HALF_LIVES[family % HALF_LIVES.length] ?? 1);
    for (let hour = 0; hour < 2 * WEEK_HOURS; hour += 1) {
      const moves = Math.floor(hour / (site.movesAfterHours ?? Number.POSITIVE_INFINITY));
      const home = countries[(family + moves) % site.families] ?? first;
      const rateOf = (country: typeof home) =>
        (country.hours[hour % WEEK_HOURS] ?? 0) *
        ((country === home ? 1 - site.abroad : 0) + (site.abroad * home.total) / everyone);
      const rate = countries.reduce((sum, country) => sum + rateOf(country), 0);
      for (let part = exponential(random) / rate; part < 1; part += exponential(random) / rate) {
        const at = start + (hour + part) * HOUR_S;
        const interest = (file: (typeof files)[number]) =>
          file.at <= at ? file.appeal * 2 ** ((file.at - at) / halfLifeS) : 0;
        const [file, country] = [pick(files, interest, random), pick(countries, rateOf, random)];
        const client = `${Math.floor(1e6 * random.float())}.r${country?.pop}`;
        if (file) builder.add({ at: 1_000 * at, client, key: file.key, bytes: file.bytes });
      }
    }
    return files;
  });
  const placed = new Map(Array.from({ length: pops }, (_, pop) => [`r${pop}`, pop]));
  return withPublished(builder.finish(pops, topLevelDomain, placed), builder.keys, listed);
}
