import { readdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { expect, it } from 'vitest';
import { METRICS } from '../../../protocol/core/ports/metrics.ts';

const root = resolve(import.meta.dirname, '../../..');

it('METRICS lists only metrics that the code counts, or that are retired', () => {
  const code = ['forecasting', 'actors', 'node']
    .flatMap((top) =>
      readdirSync(join(root, top), { recursive: true, encoding: 'utf8' }).map((name) =>
        join(root, top, name),
      ),
    )
    .filter((path) => path.endsWith('.ts'))
    .map((path) => readFileSync(path, 'utf8'))
    .join('\n');
  const active = Object.entries(METRICS).filter(([, { help }]) => !help.startsWith('Retired: '));
  expect(active.map(([name]) => name).filter((name) => !code.includes(`'${name}'`))).toEqual([]);
});
