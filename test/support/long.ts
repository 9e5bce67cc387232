/** Options of a case that only `npm run test:release` runs, in a file whose other cases CI runs. */
export const LONG = { tags: ['long'] };

/** Returns the options of a case in a list of which only some are long. */
export const longIf = (isLong: boolean): Partial<typeof LONG> => (isLong ? LONG : {});
