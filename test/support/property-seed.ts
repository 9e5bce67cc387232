import fc from 'fast-check';

// Every run draws the same cases, unless it is asked for others. A failure prints its seed.
fc.configureGlobal({ seed: Number(process.env.PROPERTY_SEED ?? 1) });
