import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type { RpcCaller } from '../admin/rpc/client.ts';
import type { Following } from '../admin/rpc/methods/method.ts';
import type { Call, MethodName, Result } from '../admin/rpc/methods/methods.ts';
import type { CommandIo } from '../platform/terminal.ts';
import type { DaemonOptions } from './daemon-options.ts';

const INTERVAL_MS = 500;

export interface FollowOptions extends DaemonOptions {
  /** Number of lines after which to stop. */
  readonly count?: number;
}

/** Repeats a call and prints its lines, no faster than standard output takes them. */
export async function follow<M extends MethodName>(
  client: RpcCaller,
  io: CommandIo,
  options: FollowOptions,
  method: M,
  params: Call<M>,
  { next, lines, remarks }: Following<Call<M>, Result<M>>,
): Promise<void> {
  let left = options.count ?? Number.POSITIVE_INFINITY;
  let before: Result<M> | undefined;
  while (left > 0) {
    if (before) await sleep(INTERVAL_MS);
    const result = await client.call(method, { ...params, ...(before && next(before)) });
    const shown = lines(result, options.json === true).slice(0, left);
    if (shown.length > 0 && !io.stdout.write(`${shown.join('\n')}\n`)) await once(io.stdout, 'drain');
    for (const remark of remarks(result, before)) io.stderr.write(`${remark}\n`);
    left -= shown.length;
    before = result;
  }
}
