import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { firstPops, POPS } from '../worlds.ts';
import { scattered } from './generated.ts';
import { below, type File, type Load, type Recipe, type Request } from './load.ts';

/** Sizes of the probes, with the time between two of them, ms. Transfers of one size hardly overlap. */
const PROBES = [
  { name: '8 KB', size: 8_000, gapMs: 300 },
  { name: '100 KB', size: 100_000, gapMs: 400 },
  { name: '1 MB', size: 1_000_000, gapMs: 500 },
  { name: '12 MB', size: 12_000_000, gapMs: 2_400 },
];

/** Gives every PoP hits, and misses of several sizes and folders, so that it knows the origin, and its code is compiled. */
export function warmUpOf(recipe: Recipe): { files: Map<string, File>; requests: Request[] } {
  const { seed, warmUp, pops = POPS } = recipe;
  const sizes = [8_000, 2_500_000, 100_000, 8_000, 100_000, 8_000];
  const stepMs = (1000 * Math.max(0, warmUp - 2)) / (sizes.length + 2);
  const random = seededRandom(seed);
  const requests = scattered(random, { ...recipe, seconds: warmUp - 2 }, () => `/warm/${below(random, 100)}`);
  const files = new Map<string, File>(requests.map(({ path }) => [path, { size: 8_000 }]));
  for (const [step, size] of sizes.entries()) {
    for (const pop of firstPops(pops)) {
      const first = { at: stepMs * (step + pop / pops), pop, client: step, path: `/warm-${step}/${pop}` };
      files.set(first.path, { size });
      requests.push(first, { ...first, at: first.at + 2 * stepMs, pop: (pop + 1) % pops });
    }
  }
  return { files, requests };
}

/** Single misses of each size at each PoP: for a file that no PoP has, and for one that another PoP has fetched. */
export function probes(recipe: Recipe): Load {
  const { files, requests } = warmUpOf(recipe);
  const { pops = POPS } = recipe;
  // The race reads the metrics of all PoPs when the warm-up ends.
  let at = 1000 * recipe.warmUp + 500;
  for (const [index, { name, size, gapMs }] of PROBES.entries()) {
    for (const isNew of [true, false]) {
      for (const pop of firstPops(pops)) {
        // The holder has had the time of `pops - shift` probes, or more, to fetch the file.
        const shift = isNew ? 0 : 1 + ((recipe.seed + index) % 2);
        const path = `/probe/${size}/${(pop + shift) % pops}`;
        files.set(path, { size });
        const label = `${name}, ${isNew ? 'stored nowhere' : 'stored by a peer'}`;
        requests.push({ at, pop, client: 100 + requests.length, path, label });
        at += gapMs;
      }
    }
  }
  return { files, requests };
}
