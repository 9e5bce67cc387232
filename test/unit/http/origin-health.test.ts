import { describe, expect, it } from 'vitest';
import { Cancellation } from '../../../node/http/messages/cancellation.ts';
import { OriginHealth } from '../../../node/http/origins/health.ts';
import type { OriginResponse } from '../../../node/http/origins/origin.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import { StepClock, silentLog } from '../../support/step-clock.ts';

function setUp() {
  const lines: string[] = [];
  const note = (message: string) => void lines.push(message);
  const clock = { ...systemClock, monotonic: () => 0 };
  const origins = new OriginHealth({ clock, log: { ...silentLog, info: note, error: note } });
  /** Sends a request that fails with `code`, or succeeds without one. */
  const send = (code?: ErrorCode, after?: Promise<unknown>, isGrpc = false) => {
    const fetch = async () => {
      await after;
      if (code) throw new PresageError(code);
      return { status: 200 } as OriginResponse;
    };
    return origins.watch('http://a.example', { isGrpc }, fetch).then(undefined, () => undefined);
  };
  return { lines, send };
}

describe('OriginHealth', () => {
  it('logs one outage for many failures', async () => {
    const { lines, send } = setUp();
    for (const code of ['ORIGIN_TIMEOUT', 'ORIGIN_UNREACHABLE', undefined, undefined] as const)
      await send(code);
    expect(lines).toEqual(['origin unreachable', 'origin recovered']);
  });

  it('ignores a timeout while other requests succeed', async () => {
    const { lines, send } = setUp();
    await send('ORIGIN_TIMEOUT', send());
    expect(lines).toEqual([]);
  });

  it('ignores an origin that only drops gRPC calls', async () => {
    const { lines, send } = setUp();
    await send('ORIGIN_UNREACHABLE', undefined, true);
    expect(lines).toEqual([]);
  });

  it('ignores cancelled requests', async () => {
    const { lines, send } = setUp();
    await send('CANCELLED');
    expect(lines).toEqual([]);
  });

  it('counts a long silence when the clients leave, although the request goes on', async () => {
    const clock = new StepClock();
    const origins = new OriginHealth({ clock, log: silentLog });
    const attendance = { deserted: new Cancellation(), sent: () => undefined };
    void origins.watch('http://a.example', { attendance }, () => new Promise(() => undefined));
    await clock.advance(10_000);
    attendance.deserted.abort(undefined);
    expect(origins.of('http://a.example').hangs).toBe(true);
  });

  it('limits the lines for an origin that fails every other request', async () => {
    const { lines, send } = setUp();
    for (let sent = 0; sent < 100; sent += 1) await send(sent % 2 ? undefined : 'ORIGIN_UNREACHABLE');
    expect(lines).toHaveLength(10);
  });
});
