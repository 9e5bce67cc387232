import { hash } from 'node:crypto';

const MAGIC = 'PGR1';
const CHECKSUM_BYTES = 32;

export interface NeuralNetwork1 {
  readonly parameters: Float64Array;
  readonly trainedAt: number;
  readonly trial: { readonly series: number; readonly without: number; readonly with: number };
}

/**
 * Reads a trained network in version 1: a magic number; time, backtest and parameters as little-endian doubles; and the
 * SHA-256 of all that. Returns undefined if it is damaged.
 */
export function readNeuralNetwork1(saved: unknown): NeuralNetwork1 | undefined {
  if (!(saved instanceof Uint8Array)) return undefined;
  const bytes = Buffer.from(saved);
  const checked = bytes.subarray(0, -CHECKSUM_BYTES);
  if (checked.toString('latin1', 0, MAGIC.length) !== MAGIC) return undefined;
  if (!hash('sha256', checked, 'buffer').equals(bytes.subarray(-CHECKSUM_BYTES))) return undefined;
  const numbers = Float64Array.from({ length: (checked.length - MAGIC.length) >> 3 }, (_, i) =>
    checked.readDoubleLE(MAGIC.length + 8 * i),
  );
  const [trainedAt = 0, series = 0, without = 0, withNetwork = 0] = numbers;
  return { parameters: numbers.slice(4), trainedAt, trial: { series, without, with: withNetwork } };
}
