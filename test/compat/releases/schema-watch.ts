import * as v from 'valibot';

/** Stands in for valibot, and notes the schemas that decoders use. Most are private to their modules. */

export * from 'valibot';

export const used = new Set<v.GenericSchema>();

export const safeParse: typeof v.safeParse = (schema, input, config) => {
  used.add(schema);
  return v.safeParse(schema, input, config);
};
