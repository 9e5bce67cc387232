import { PIECE_BYTES } from '../../../protocol/core/ports/extents.ts';
import {
  depthOf,
  HEAD_BYTES,
  SLICE_BYTES,
  START_SLICES,
  WHOLE_BYTES_MAX,
} from '../../../protocol/core/slices.ts';
import { sharedFloats } from './ranges.ts';
import type { Trace, TraceSlices } from './trace.ts';

// Large files in a replay. The daemon stores them as a head and slices, each a resource with a demand of its own. So the
// trace is rewritten once, and no policy needs to know of slices: the number of a file stands for its head, and its
// slices get further numbers. A request becomes one for the head, followed by one for each slice that it has read.
//
// A log of long films would become a thousand times as long. Beyond a limit, the slices after the start of the largest
// files are therefore replayed in runs, which are stored and evicted together.

/** Reads of slices, plus the slices themselves, that any log may have, and that each request adds to this limit. */
const SLICES_MAX = { base: 2_000_000, perRequest: 4 };
/** Most runs after the start of one file. */
const RUNS_MAX = 4_096;

export const isSlice = ({ slices }: Trace, resource: number): boolean =>
  slices !== undefined && resource >= slices.fileSizes.length;

export const depthOfResource = (trace: Trace, resource: number): number =>
  depthOf(isSlice(trace, resource) ? Math.floor(trace.slices!.offsets[resource]! / SLICE_BYTES) : undefined);

export const isSlicedFile = ({ slices }: Trace, file: number): boolean =>
  slices !== undefined && file < slices.fileSizes.length && slices.first[file] !== slices.first[file + 1];

/** Returns the numbers of the slices of a file; none if it is stored in one piece. */
export function slicesOf({ slices }: Trace, file: number): number[] {
  const [first = 0, end = first] = [slices?.first[file], slices?.first[file + 1]];
  return Array.from({ length: end - first }, (_, index) => first + index);
}

const sharedIntegers = (length: number): Uint32Array => new Uint32Array(new SharedArrayBuffer(4 * length));

/** Cuts the large files of a trace into heads and slices, as the daemon would. */
export function withSlices(trace: Trace): Trace {
  const cut = cutOf(trace);
  if (cut.slices === 0) return trace;
  const resources = resourcesOf(trace, cut);
  return { ...trace, ...resources, ...requestsOf(trace, cut, resources.slices) };
}

/** Returns the number of files whose slices `withSlices` joins into runs. */
export const filesInRuns = (trace: Trace): number =>
  cutOf(trace).lengths.filter((length) => length > 1).length;

function cutOf(trace: Trace): Cut {
  const extents = extentsOf(trace);
  const limit = SLICES_MAX.base + SLICES_MAX.perRequest * trace.requests;
  let cut = new Cut(trace, extents, RUNS_MAX);
  for (let runs = RUNS_MAX / 2; runs >= 1 && cut.reads + cut.slices > limit; runs /= 2)
    cut = new Cut(trace, extents, runs);
  return cut;
}

/** Returns how far clients have read each sliced file, bytes, and at least into its first slice; 0 for the other files. */
function extentsOf({ resource, ranges, sizes, beginsWithRange }: Trace): Float64Array {
  const extents = new Float64Array(sizes.length);
  ranges?.end.forEach((end, index) => {
    const file = resource[index]!;
    if (sizes[file]! > (beginsWithRange?.[file] ? PIECE_BYTES : WHOLE_BYTES_MAX))
      extents[file] = Math.max(extents[file]!, end, HEAD_BYTES + 1);
  });
  return extents;
}

/** One way to cut the files of a trace, with at most `runsMax` runs after the start of each. */
class Cut {
  readonly extents: Float64Array;
  /** Length of the runs of each file, in slices. */
  readonly lengths: Float64Array;
  slices = 0;
  reads = 0;
  readonly #trace: Trace;

  constructor(trace: Trace, extents: Float64Array, runsMax: number) {
    this.#trace = trace;
    this.extents = extents;
    this.lengths = extents.map((extent) =>
      Math.max(1, Math.ceil((extent / SLICE_BYTES - START_SLICES) / runsMax)),
    );
    for (let file = 0; file < extents.length; file += 1) this.slices += this.countUpTo(file, extents[file]!);
    for (let index = 0; index < trace.requests; index += 1) {
      const [first, end] = this.readBy(index);
      this.reads += end - first;
    }
  }

  /** Returns the number of a file's slices that begin before the offset `end`. */
  countUpTo(file: number, end: number): number {
    return this.extents[file] === 0 || end <= HEAD_BYTES ? 0 : this.#indexAt(file, end - 1) + 1;
  }

  /** Returns the first slice of its file that a request reads, and the one after the last. */
  readBy(index: number): [first: number, end: number] {
    const { resource, ranges } = this.#trace;
    const end = this.countUpTo(resource[index]!, ranges?.end[index] ?? 0);
    return [Math.min(end, this.#indexAt(resource[index]!, ranges?.start[index] ?? 0)), end];
  }

  offsetOf(file: number, index: number): number {
    const later = Math.max(0, index - START_SLICES);
    return Math.max(HEAD_BYTES, (index - later + later * this.lengths[file]!) * SLICE_BYTES);
  }

  #indexAt(file: number, offset: number): number {
    const slice = Math.floor(offset / SLICE_BYTES);
    const later = Math.max(0, slice - START_SLICES);
    return slice - later + Math.floor(later / this.lengths[file]!);
  }
}

function resourcesOf(trace: Trace, cut: Cut): Required<Pick<Trace, 'sizes' | 'kinds' | 'slices'>> {
  const files = trace.sizes.length;
  const count = files + cut.slices;
  const [sizes, offsets] = [sharedFloats(count), sharedFloats(count)];
  const [fileOf, first] = [sharedIntegers(count), sharedIntegers(files + 1)];
  let next = files;
  trace.sizes.forEach((size, file) => {
    const extent = cut.extents[file]!;
    sizes[file] = extent > 0 ? HEAD_BYTES : size;
    fileOf[file] = file;
    first[file] = next;
    for (let index = 0, end = cut.countUpTo(file, extent); index < end; index += 1, next += 1) {
      fileOf[next] = file;
      offsets[next] = cut.offsetOf(file, index);
      sizes[next] = Math.min(size, cut.offsetOf(file, index + 1)) - offsets[next]!;
    }
  });
  first[files] = next;
  const kinds = Uint8Array.from(fileOf, (file) => trace.kinds?.[file] ?? 0);
  return { sizes, kinds, slices: { fileSizes: trace.sizes, first, fileOf, offsets } };
}

function requestsOf(
  trace: Trace,
  cut: Cut,
  slices: TraceSlices,
): Pick<Trace, 'requests' | 'at' | 'client' | 'resource' | 'pop' | 'referrer'> {
  const requests = trace.requests + cut.reads;
  const [at, client, resource] = [sharedFloats(requests), sharedIntegers(requests), sharedIntegers(requests)];
  const pop = new Uint16Array(new SharedArrayBuffer(2 * requests));
  const referrer = trace.referrer && new Int32Array(new SharedArrayBuffer(4 * requests)).fill(-1);
  let to = 0;
  trace.resource.forEach((file, index) => {
    const from = to;
    const [first, end] = cut.readBy(index);
    resource[to++] = file;
    for (let slice = first; slice < end; slice += 1) resource[to++] = slices.first[file]! + slice;
    at.fill(trace.at[index]!, from, to);
    client.fill(trace.client[index]!, from, to);
    pop.fill(trace.pop[index]!, from, to);
    if (referrer) referrer[from] = trace.referrer?.[index] ?? -1;
  });
  return { requests, at, client, resource, pop, ...(referrer && { referrer }) };
}
