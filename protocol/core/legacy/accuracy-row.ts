import * as v from 'valibot';
import { decode } from '../wire/codec.ts';
import { regionId, text } from '../wire/schemas.ts';

const n = v.pipe(v.number(), v.finite());
const sums = v.pipe(
  v.strictTuple([n, n, n, n, n, n, n, n]),
  v.transform(([samples, absolute, scaled, naive, signed, actual, covered, pinball]) => ({
    samples,
    absolute,
    scaled,
    naive,
    signed,
    actual,
    covered,
    pinball,
  })),
);
const schema = v.pipe(
  v.strictTuple([v.literal(1), text(512), text(512), regionId, sums, sums]),
  v.transform(([, model, kind, region, next, horizon]) => ({ model, class: kind, region, next, horizon })),
);

/** Reads a tally of forecast accuracy in version 1. Throws `WIRE_*`. */
export const readAccuracyRow1 = (bytes: Uint8Array): v.InferOutput<typeof schema> =>
  decode(bytes, { name: 'accuracy row 1', schema, maxBytes: 2_048, depth: 2, elements: 32 });
