import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { describe, expect, it } from 'vitest';

/** Modules that compute the agreed state and the plan. */
const AGREED = [
  'core/math/integers',
  'core/math/size-class',
  'consensus/decision/proposal',
  'consensus/decision/proposer',
  'consensus/decision/aggregation',
  'consensus/decision/committees',
  'consensus/decision/demand-vector',
  'consensus/decision/scoring',
  'consensus/decision/state',
  'consensus/decision/state-codec',
  'consensus/decision/roster',
  'consensus/decision/transition',
  'consensus/decision/plan',
  'placement/targets',
  'core/math/rendezvous',
  'consensus/agreement/quorum',
];

/** Returns the source without comments, regular expressions and strings, which may contain forbidden patterns. */
const codeOf = (name: string): string =>
  readFileSync(resolve(import.meta.dirname, '../../../../protocol', `${name}.ts`), 'utf8')
    .replace(/\/\*[\s\S]*?\*\//g, '')
    .replace(/\/\/.*$/gm, '')
    .replace(/\/(?![*/ ])(?:\\.|[^/\n])+\/(?=[,.)])/g, '""')
    .replace(/'(?:\\.|[^'\n])*'|`[^`]*`/g, '""');

describe.each(AGREED)('protocol/%s.ts', (name) => {
  const code = codeOf(name);

  it('uses only Math functions that are exact on every platform', () => {
    const used = [...code.matchAll(/Math\.(\w+)/g)].map((match) => match[1]);
    const exact = new Set(['floor', 'ceil', 'trunc', 'min', 'max', 'abs', 'imul', 'clz32']);
    expect(used.filter((one) => !exact.has(one ?? ''))).toEqual([]);
  });

  it('uses no fractions, powers, float parsing or collation', () => {
    const lax =
      /\d\.\d|\*\*|localeCompare|Intl\.|parseFloat|toFixed|toLocale|Float(32|64)Array|\d e-?\d|\.random\(/;
    expect(code.split('\n').filter((line) => lax.test(line))).toEqual([]);
  });

  it('rounds every quotient', () => {
    const bare = code
      .split('\n')
      .filter((line) => / \/ /.test(line) && !/Math\.(floor|ceil|trunc)\(/.test(line));
    const constants = new Set(['export const FIRST_WEIGHT = WEIGHT_MAX / 2;']);
    expect(bare.filter((line) => !constants.has(line))).toEqual([]);
  });
});
