/** Moves the wall clock of a process and its threads by `TEST_CLOCK_SHIFT` ms. Load it with `node --import`. */

const shift = Number(process.env.TEST_CLOCK_SHIFT);
const realNow = Date.now;

Date.now = () => realNow() + shift;
globalThis.Date = new Proxy(Date, {
  construct: (target, args, subclass) =>
    Reflect.construct(target, args.length === 0 ? [Date.now()] : args, subclass),
});

export {};
