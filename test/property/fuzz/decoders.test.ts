import { describe, expect, it } from 'vitest';
import { PresageError } from '../../../protocol/core/errors.ts';
import { BURST_TOPIC } from '../../../protocol/replication/burst-report.ts';
import { deliver, published } from '../../fuzz/cluster.ts';
import { fuzz, type Report } from '../../fuzz/engine.ts';
import { mustHold, type Target } from '../../fuzz/target.ts';
import { TARGETS } from '../../fuzz/targets.ts';
import { key16 } from '../consensus/decision/cluster.ts';

/** Fixed, so that only a code change can make this test fail. `npm run fuzz` tries other seeds, and finds slow inputs. */
const SEED = 20261123;
const INPUTS = 200;
const EXCHANGES = 30;

describe('Decoders of untrusted input', () => {
  it.each(TARGETS.map((target) => [target.name, target] as const))(
    '%s survives fuzzing',
    async (_, target) => {
      const wanted = target.name.startsWith('served-') ? EXCHANGES : INPUTS;
      const { findings, accepted, inputs } = await fuzz(target, {
        inputs: wanted,
        seed: SEED,
        isTimed: false,
      });
      expect(findings).toEqual([]);
      expect(inputs).toBe(wanted);
      // Some inputs must be accepted, or the fuzzer would test only the first check.
      expect(accepted).toBeGreaterThan(0);
    },
  );
});

describe('Fuzzer', () => {
  const target = (run: Target['run']): Target => ({
    name: 'defect',
    shape: 'bytes',
    seeds: [Uint8Array.of(1, 2, 3, 4)],
    maxBytes: 4_096,
    run,
  });
  const whatIsFound = async (run: Target['run']) => {
    const { findings }: Report = await fuzz(target(run), { inputs: 2_000, seed: 1 });
    return findings.map(({ what }) => what.split(' ')[0]);
  };

  it('detects uncoded errors, violated invariants, slow inputs and large allocations', async () => {
    expect(await whatIsFound((input) => input.length > 5 && (undefined as never as string).length)).toContain(
      'TypeError:',
    );
    expect(await whatIsFound((input) => mustHold(input[0] !== 9, 'nine'))).toContain('Violation:');
    // Only one input misbehaves, to limit the time and memory of this test.
    const first = () => {
      let chosen: Uint8Array | undefined;
      return (input: Uint8Array) => {
        if (input.length > 1_000) chosen ??= input;
        return input === chosen;
      };
    };
    const isSlow = first();
    const slow = (input: Uint8Array) => {
      if (!isSlow(input)) return;
      const until = process.threadCpuUsage().user + 100_000;
      while (process.threadCpuUsage().user < until);
    };
    expect(await whatIsFound(slow)).toContain('takes');
    const kept: unknown[] = [];
    const isLarge = first();
    const large = (input: Uint8Array) => void (isLarge(input) && kept.push(new Float64Array(4 << 20)));
    expect(await whatIsFound(large)).toContain('allocates');
  });

  it('detects a PoP that throws on a message after decoding it', async () => {
    const topic = { ...BURST_TOPIC, id: 'defect' };
    await deliver(({ pop }) => pop.gossip.subscribe(topic, () => JSON.parse('')));
    const publishBatch = async () => {
      for (let n = 0; n < 500; n += 1)
        await published(topic)(topic.message.encode([{ key16: key16(1), size: 9, expected: 9 }]));
    };
    await expect(publishBatch()).rejects.toThrow('throws');
  });

  it('counts rejections by code, deterministically for a seed', async () => {
    const refuse = (input: Uint8Array) => {
      if (input.length % 3 === 0) throw new PresageError('WIRE_TRAILING');
      if (input.length % 3 === 1) throw new PresageError('WIRE_SCHEMA', `of ${input[0]}`);
    };
    const run = async () => {
      const { slowestMs: _, ...report } = await fuzz(target(refuse), {
        inputs: 1_000,
        seed: 5,
        isTimed: false,
      });
      return report;
    };
    const report = await run();
    expect(Object.keys(report.refused).sort()).toEqual(['WIRE_SCHEMA', 'WIRE_TRAILING']);
    expect(await run()).toEqual(report);
  });
});
