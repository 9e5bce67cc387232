import * as v from 'valibot';
import { bytes, percent } from '../../../platform/terminal.ts';
import { number } from './fields.ts';

export const byteTotals = (description: string) =>
  v.pipe(
    v.object({
      sentBytes: number('Bodies sent to clients, bytes'),
      originBytes: number('Data received from origins, bytes'),
      peerBytes: number('Content received from other PoPs, bytes; 0 for a whole cluster'),
    }),
    v.description(description),
  );

/** Says what share of the bytes that clients got was not fetched from origins. */
export function savingText(sentBytes: number, originBytes: number): string {
  const share = sentBytes > originBytes ? `${percent(1 - originBytes / sentBytes)} of the bytes` : 'no bytes';
  return `${share}: clients got ${bytes(sentBytes)}, and origins sent ${bytes(originBytes)}`;
}
