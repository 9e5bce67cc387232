import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { describe, expect, it } from 'vitest';
import { createOrigin } from '../../../node/http/origins/client.ts';
import type { OriginRequest } from '../../../node/http/origins/origin.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';
import { charterOf } from '../cluster/operator.ts';
import { lifeClock, ProcessLife, VirtualClock } from './clock.ts';
import {
  type Handler,
  type Outcome,
  pause,
  type ServerConditions,
  SOCKET_WINDOW_BYTES,
  serversByUrl,
  VirtualServer,
} from './server.ts';
import { VirtualIo } from './sockets.ts';

const MIB = 1 << 20;
const FILE = Buffer.alloc(3 * MIB + 5, 'abcdefg');

/** The real client before a server, and a second one that always responds. */
function rig(handler: Handler, conditions: Partial<ServerConditions> = {}) {
  const [clock, life] = [new VirtualClock(), new ProcessLife()];
  const server = new VirtualServer(clock, handler, { delayMs: 10, ...conditions });
  const spare = new VirtualServer(clock, () => ({ status: 200, body: 'spare' }));
  const servers = serversByUrl({ 'http://files.example': server, 'https://spare.example': spare });
  const io = new VirtualIo(0, clock, life, servers, () => () => undefined);
  const deps = { clock: lifeClock(life, clock, () => 0), log: silentLog, metrics: new CountingMetrics(), io };
  const client = createOrigin({}, deps);
  const site = charterOf(1_000, 1).sites[0]!;
  const fetch = (request: Partial<OriginRequest> = {}) =>
    client.fetch({ site, method: 'GET', host: 'files.example', path: '/', headers: [], ...request });
  /** Returns the body or the code of the error, and the time that it took. */
  const get = async (request?: Partial<OriginRequest>) => {
    const startedAt = clock.now;
    const result = await fetch(request)
      .then(({ body }) => buffer(body))
      .then(String, (error) => error.code);
    return [result, Math.round(clock.now - startedAt)];
  };
  const finish = async <T>(work: Promise<T>) => {
    let isDone = false;
    const watched = work.finally(() => {
      isDone = true;
    });
    await clock.runSettled(600_000, () => isDone);
    return watched;
  };
  return { clock, life, io, server, fetch, get, finish };
}

describe('The virtual server', () => {
  it.each(['length', 'chunked', 'close'] as const)('sends a body with the framing %s', async (framing) => {
    const { get, finish } = rig(() => ({ status: 200, body: FILE, framing }));
    for (const fills of [undefined, 'resource'] as const)
      expect((await finish(get({ fills })))[0] === String(FILE)).toBe(true);
  });

  it('takes a round trip for a handshake, and time for each byte', async () => {
    const { get, finish, server, clock } = rig(() => ({ status: 200, body: 'hello' }), {
      bytesPerSecond: 100,
    });
    expect([await finish(get()), await finish(get())]).toEqual([
      ['hello', 90],
      ['hello', 70],
    ]);
    expect(server.connections(0)).toEqual({ open: 1, busy: 0 });
    await clock.runSettled(62_000);
    expect(server.connections()).toEqual({ open: 0, busy: 0 });
  });

  it.each([[[]], [[['content-length', '6']]]] as const)('reads an upload with %j', async (headers) => {
    const { get, finish } = rig(({ method, body }) => ({ status: 200, body: `${method} ${body}` }));
    const body = Readable.from([Buffer.from('abc'), Buffer.from('def')]);
    expect((await finish(get({ method: 'PUT', headers, body })))[0]).toBe('PUT abcdef');
  });

  it.each(['leaves', 'crashes'])('stops at its window until the reader %s', async (ending) => {
    const outcomes: [Outcome, number][] = [];
    const { fetch, finish, clock, server, life, io } = rig(() => ({
      status: 200,
      body: { length: 200 * MIB, read: (_offset, length) => FILE.subarray(0, length) },
      ended: (...outcome) => void outcomes.push(outcome),
    }));
    const { body } = await finish(fetch());
    await clock.runSettled(10_000);
    expect(server.sentBytes).toBeGreaterThan(0);
    expect(server.sentBytes).toBeLessThanOrEqual(SOCKET_WINDOW_BYTES + MIB / 4);
    expect(server.connections(0)).toEqual({ open: 1, busy: 1 });
    if (ending === 'leaves') body.destroy();
    else {
      life.end();
      io.end();
    }
    await clock.runSettled(100);
    expect([outcomes, server.connections().open]).toEqual([[['abandoned', server.sentBytes]], 0]);
  });

  it.each([
    [{ kind: 'reset' }, ['ECONNRESET', 40]],
    [{ kind: 'close' }, ['ORIGIN_UNREACHABLE', 40]],
    [{ kind: 'stall' }, ['ORIGIN_TIMEOUT', 60_040]],
    [{ kind: 'stall', ms: 500 }, ['hello', 540]],
  ] as const)('has the fault %j', async (fault, result) => {
    const { get, finish } = rig(() => ({ status: 200, body: 'hello', fault: { ...fault, at: 2 } }));
    expect(await finish(get())).toEqual(result);
  });

  it('leaves further connections in its backlog', async () => {
    const { get, finish, clock } = rig(() => pause(clock, 100).then(() => ({ status: 200, body: 'ok' })), {
      connectionsMax: 2,
      keepAliveMs: 0,
    });
    const results = await finish(Promise.all([get(), get(), get()]));
    expect(results.map(([, ms]) => ms)).toEqual([140, 140, 240]);
  });

  it.each([
    ['refusing', ['ORIGIN_UNREACHABLE', 20]],
    ['down', ['ORIGIN_TIMEOUT', 5_000]],
  ] as const)('can be %s, so that the next origin responds', async (state, result) => {
    const { get, finish } = rig(() => ({ status: 200 }), { state });
    expect(await finish(get())).toEqual(result);
    const settings = { origin: ['http://files.example', 'https://spare.example'] };
    expect((await finish(get({ settings })))[0]).toBe('spare');
  });
});
