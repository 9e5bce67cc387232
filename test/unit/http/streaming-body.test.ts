import { expect, it, vi } from 'vitest';
import { StreamingBody, WINDOW_BYTES } from '../../../node/http/fills/streaming-body.ts';
import { STALLED } from '../../../node/http/origins/body-reader.ts';
import { StepClock } from '../../support/step-clock.ts';

it.each([
  ['at the end of a body', 2 * WINDOW_BYTES],
  ['behind the part of a body that is in memory', 0],
])('a reader %s learns that its source has stalled', async (_, start) => {
  const clock = new StepClock();
  const body = new StreamingBody({ blobs: { pieces: vi.fn() }, clock });
  body.stallMs = 5_000;
  body.push(Buffer.alloc(WINDOW_BYTES));
  body.push(Buffer.alloc(WINDOW_BYTES));
  body.silence.begin();
  const failed = vi.fn();
  body.read(start, undefined, true).next().catch(failed);
  await clock.advance(5_000);
  expect(failed).not.toHaveBeenCalled();
  await clock.advance(1);
  expect(failed).toHaveBeenCalledWith(STALLED);
});
