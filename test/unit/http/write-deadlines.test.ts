import { expect, it, onTestFinished, vi } from 'vitest';
import { drained } from '../../../node/http/delivery/writing.ts';
import type { HttpResponse } from '../../../node/http/messages/messages.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { PIECE_BYTES } from '../../../protocol/core/ports/extents.ts';

it('lets a response wait for its turn while its client reads others, but not while it only trickles', () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const response = { writableNeedDrain: true, connectionBytes: 0, destroy: vi.fn(), on: vi.fn() };
  void drained(response as Partial<HttpResponse> as HttpResponse, {
    clock: systemClock,
    clientTimeoutMs: 1_000,
  });
  for (const bytes of [PIECE_BYTES, PIECE_BYTES, PIECE_BYTES, 100]) {
    expect(response.destroy).not.toHaveBeenCalled();
    response.connectionBytes += bytes;
    vi.advanceTimersByTime(1_000);
  }
  expect(response.destroy).toHaveBeenCalledOnce();
});
