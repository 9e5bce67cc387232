import { existsSync, readdirSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { attempt } from '../../protocol/core/attempt.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import { clientOver, type RpcCaller, rpcClient } from '../admin/rpc/client.ts';
import type { Call, MethodName, Result } from '../admin/rpc/methods/methods.ts';
import { type CommandIo, jsonText } from '../platform/terminal.ts';
import { type DaemonOptions, dataDirOf } from './daemon-options.ts';
import { operatorDirectory } from './operator-directory.ts';

// Which PoP a command calls. Options decide first: `--dir`, `--via` and `--on` mean the cluster, and `--config` and
// `--data-dir` the PoP on this machine. Otherwise a PoP on this machine is meant, if there is one. That holds even while
// it is down, because a script that checks its health must not get that of another PoP. On a machine without a PoP, the
// operator's directory is used, if it is at hand.

/** Returns the operator's directory if a command goes to the cluster, or undefined for the PoP on this machine. */
export function remoteDirectory(options: DaemonOptions, io: CommandIo): string | undefined {
  const { dir, via, on, config, dataDir } = options;
  const directory = resolve(io.cwd, dir ?? operatorDirectory(io.cwd, '.'));
  const isLocal = config !== undefined || dataDir !== undefined;
  if (dir !== undefined || via !== undefined || on !== undefined) {
    if (isLocal)
      throw new PresageError(
        'CONFIG_INVALID',
        '--config and --data-dir name a PoP on this machine, so leave out --dir, --via and --on',
      );
    return directory;
  }
  if (isLocal || io.env.PRESAGE_CONFIG || io.env.PRESAGE_DATA_DIR) return undefined;
  return existsSync(join(directory, 'operator.key')) && !hasPop(dataDirOf(options, io))
    ? directory
    : undefined;
}

/** The .deb creates the data directory of the service also on a laptop, where it stays empty. */
function hasPop(directory: string): boolean {
  return attempt(() => readdirSync(directory).some((name) => !name.startsWith('.'))) ?? false;
}

/** Runs `work` with a client for the PoP that the options mean. Of a cluster, `preferred` is asked if it can be. */
export async function withClient<T>(
  options: DaemonOptions & { readonly preferred?: string | undefined },
  io: CommandIo,
  work: (client: RpcCaller) => Promise<T>,
): Promise<T> {
  if (options.api)
    return work((await import('./token-client.ts')).tokenClient(options.api, io.env.PRESAGE_TOKEN));
  const directory = remoteDirectory(options, io);
  if (directory === undefined) return work(rpcClient(dataDirOf(options, io)));
  const [{ openOperator }, { openLink }, { RemoteRpc }, { peerAddress }] = await Promise.all([
    import('../cluster/issue.ts'),
    import('../p2p/operator/connect.ts'),
    import('../p2p/operator/remote-rpc.ts'),
    import('../p2p/joining/invitations.ts'),
  ]);
  const operator = await openOperator(directory);
  const via = options.via?.flatMap((list) => list.split(',')).map(peerAddress);
  const remote = new RemoteRpc(() => openLink(operator, { via }), options);
  let named = options.on;
  const client = clientOver(async (body, read, { timeoutMs, signal }) => {
    const ended = AbortSignal.any([AbortSignal.timeout(timeoutMs), ...(signal ? [signal] : [])]);
    const result = await remote.send(body, read, ended);
    if (!options.json && options.on === undefined && named !== remote.answeredBy)
      io.stderr.write(`(from ${remote.answeredBy}; --on NAME asks another PoP)\n`);
    named = remote.answeredBy;
    return result;
  });
  return work(client).finally(() => remote.close());
}

/** Calls a method of the PoP that the options mean, and prints the result, as JSON or as text. */
export async function ask<M extends MethodName>(
  io: CommandIo,
  options: DaemonOptions & { readonly preferred?: string | undefined },
  method: M,
  params: Call<M>,
  print: (result: Result<M>) => string,
): Promise<Result<M>> {
  const result = await withClient(options, io, (client) => client.call(method, params));
  io.stdout.write(`${options.json ? jsonText(result) : print(result)}\n`);
  return result;
}
