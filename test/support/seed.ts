/** Seed of the tests that draw their cases. Only `npm run test:release` sets another one, and prints it. */
export const SEED = Number(process.env.TEST_SEED ?? 1);

/** Returns the seeds from 1 to `count`. */
export const seedsUpTo = (count: number): number[] => Array.from({ length: count }, (_, at) => at + 1);
