import { readFileSync } from 'node:fs';

// Moves the wall clock of a process and its threads by `TEST_CLOCK_SHIFT` ms, or by the number in the file
// `TEST_CLOCK_FILE`, which may be replaced meanwhile. Load it with `node --import`.

const file = process.env.TEST_CLOCK_FILE;
let shift = Number(process.env.TEST_CLOCK_SHIFT);
let readAt = 0;
const realNow = Date.now;

Date.now = () => {
  const now = realNow();
  if (file && now >= readAt + 20) [shift, readAt] = [Number(readFileSync(file, 'utf8')), now];
  return now + shift;
};
globalThis.Date = new Proxy(Date, {
  construct: (target, args, subclass) =>
    Reflect.construct(target, args.length === 0 ? [Date.now()] : args, subclass),
});
