import { flushCompileCache } from 'node:module';
import { beforeAll } from 'vitest';

// Node writes its compile cache on exit, but vitest kills its workers. Each would strip the types of all its imports again.
beforeAll(() => flushCompileCache());
