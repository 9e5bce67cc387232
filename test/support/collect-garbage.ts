import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc') as () => void;

/** Forces a garbage collection, so that a test measures only live memory. */
export const collectGarbage = (): void => collect();
