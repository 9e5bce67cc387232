import * as v from 'valibot';
import { bytes, percent } from '../../../platform/terminal.ts';
import { number } from './fields.ts';

export const byteTotals = (description: string) =>
  v.pipe(
    v.object({
      sentBytes: number('Bodies sent to clients, bytes'),
      originBytes: number('Data received from origins, bytes'),
    }),
    v.description(description),
  );

/** Says what share of the bytes that clients got did not come from an origin. */
export function savingText(sentBytes: number, originBytes: number): string {
  const share =
    sentBytes > originBytes ? `${percent(1 - originBytes / sentBytes)} of the bytes` : 'nothing yet';
  return `${share}: clients got ${bytes(sentBytes)}, and origins sent ${bytes(originBytes)}`;
}
