import { serveIsolated } from '../../bench/race/isolation.ts';
import { CASES } from './cases.ts';

await serveIsolated(({ name, directory }: { name: keyof typeof CASES; directory: string }) =>
  CASES[name](directory),
);
