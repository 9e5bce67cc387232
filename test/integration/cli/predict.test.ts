import { PassThrough, Readable } from 'node:stream';
import { describe, expect, it } from 'vitest';
import { predict } from '../../../node/cli/predict.ts';

async function run(text: string, options = { horizon: 3, seasons: [] as number[], level: 95 }) {
  const output = new PassThrough();
  const errors = new PassThrough();
  const collect = async (stream: PassThrough) => {
    let all = '';
    for await (const piece of stream) all += String(piece);
    return all;
  };
  const out = collect(output);
  const err = collect(errors);
  const code = await predict(options, Readable.from([Buffer.from(text)]), output, errors);
  output.end();
  errors.end();
  const lines = (await out).split('\n').filter((line) => line !== '');
  return { code, answers: lines.map((line) => JSON.parse(line)), errors: await err };
}
const line = (id: string | number, values: unknown = [5, 6, 7, 8], step: unknown = 3600) =>
  JSON.stringify({ id, start: '2026-01-01T00:00:00Z', step, values });

describe('presage predict', () => {
  it('writes one forecast per line, in order and with unchanged ids', async () => {
    const ids = Array.from({ length: 700 }, (_, i) => (i % 3 === 0 ? i : `id ${i}`));
    const { code, answers } = await run(ids.map((id) => line(id)).join('\n'));
    expect(code).toBe(0);
    expect(answers.map(({ id }) => id)).toEqual(ids);
    for (const { model, mean, lower, upper } of answers) {
      expect(typeof model).toBe('string');
      expect([mean.length, lower.length, upper.length]).toEqual([3, 3, 3]);
    }
  });

  it('reports and skips malformed lines, then exits with 1', async () => {
    const text = [
      line('a'),
      '{broken',
      '',
      line('b', 'no list'),
      line('c', [1, null, 3]),
      '{"id":"d","start":"yesterday","step":60,"values":[1]}',
      line('e', [1], -5),
      'x'.repeat(5 << 20),
      line('f', []),
    ].join('\r\n');
    const { code, answers, errors } = await run(text);
    expect(code).toBe(1);
    expect(answers.map(({ id }) => id)).toEqual(['a', 'c', 'f']);
    const named = errors.split('\n').filter((row) => row !== '');
    expect(named.map((row) => row.split(':')[0])).toEqual(
      [2, 4, 6, 7, 8].map((n) => `INPUT_MALFORMED line ${n}`),
    );
  });

  it.each([5e15, 1e200, 1e-12, 123_456_789, 999_999.9])(
    'neither clamps a constant %d nor rounds its bounds inward',
    async (value) => {
      const [{ mean, lower, upper }] = (await run(line('a', Array(60).fill(value), 86_400))).answers;
      expect(mean[0] / value).toBeCloseTo(1, 4);
      expect(lower[0]).toBeLessThanOrEqual(value);
      expect(upper[0]).toBeGreaterThanOrEqual(value);
    },
  );

  it.each(['1,-1', '1,1e999', 'null,null'])('refuses the values %s with their line', async (values) => {
    const { errors } = await run(line('a', []).replace('[]', `[${values}]`));
    expect(errors).toMatch(/^INPUT_MALFORMED line 1: values/);
  });

  it('infers the daily season from the step', async () => {
    const day = Array.from({ length: 24 * 10 }, (_, t) => 50 + 30 * Math.sin((t / 24) * 2 * Math.PI));
    const { answers } = await run(line('day', day), { horizon: 24, seasons: [], level: 80 });
    const mean = answers[0].mean as number[];
    mean.forEach((value, h) => {
      expect(Math.abs(value - (50 + 30 * Math.sin((h / 24) * 2 * Math.PI)))).toBeLessThan(3);
    });
  });
});
