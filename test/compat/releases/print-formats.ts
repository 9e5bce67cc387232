import { registerHooks } from 'node:module';

/** Prints the result of `describeFormats` as JSON. It needs a process of its own to replace valibot. */

const watch = import.meta.resolve('./schema-watch.ts');
registerHooks({
  resolve: (specifier, context, next) =>
    next(specifier === 'valibot' && context.parentURL !== watch ? watch : specifier, context),
});
const { describeFormats } = await import('./formats.ts');
process.stdout.write(`${JSON.stringify(describeFormats(), undefined, 2)}\n`);
