import { describe, expect, it } from 'vitest';
import { answerOperatorRpc } from '../../../node/admin/rpc/operator-rpc.ts';
import { OperatorHandler } from '../../../protocol/admin/operator/handler.ts';
import { REPLY_MS, RPC_CALL } from '../../../protocol/admin/operator/rpc-call.ts';
import { StepClock } from '../../support/step-clock.ts';

function start() {
  const [clock, handler, done] = [new StepClock(), new OperatorHandler(), Promise.withResolvers<string>()];
  const signals: AbortSignal[] = [];
  const answer = (_: string, { signal }: { signal: AbortSignal }) => {
    signals.push(signal);
    return done.promise;
  };
  answerOperatorRpc(handler, { answer }, clock);
  const call = async (body: string | null) => {
    const request = RPC_CALL.request.encode({
      id: new Uint8Array(16),
      body: body === null ? null : Buffer.from(body),
    });
    const [reply] = await Promise.all([
      handler.answer('rpc', request, { delegation: undefined }),
      clock.advance(REPLY_MS),
    ]);
    const response = RPC_CALL.reply.decode(reply);
    return response && Buffer.from(response).toString();
  };
  return { clock, call, signals, finish: done.resolve };
}

describe('A method that the operator calls from another machine', () => {
  it('outlasts many connections, runs once, and repeats a response that was lost', async () => {
    const { call, signals, finish } = start();
    expect(await call('drain')).toBeNull();
    for (let round = 0; round < 5; round += 1) expect(await call(null)).toBeNull();
    finish('drained');
    expect([await call(null), await call(null)]).toEqual(['drained', 'drained']);
    expect(signals.map(({ aborted }) => aborted)).toEqual([false]);
  });

  it('is aborted once the operator stops asking', async () => {
    const { clock, call, signals } = start();
    await call('drain');
    await clock.advance(3 * REPLY_MS);
    expect(signals[0]?.aborted).toBe(true);
    await expect(call(null)).rejects.toMatchObject({ code: 'CANCELLED' });
  });
});
