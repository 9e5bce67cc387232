import type { RpcCaller } from '../admin/rpc/client.ts';
import { dashboardLink } from '../admin/rpc/dashboard-link.ts';
import type { CallContext } from '../admin/rpc/methods/method.ts';
import { type CommandIo, jsonText } from '../platform/terminal.ts';
import { type DaemonOptions, dataDirOf } from './daemon-options.ts';
import { remoteDirectory, withClient } from './pop-client.ts';

export interface DashboardOptions extends DaemonOptions {
  readonly readOnly?: boolean;
  readonly port?: number;
}

/** Prints the link to the dashboard of the PoP on this machine, or serves that of a cluster until it is interrupted. */
export async function dashboard(options: DashboardOptions, io: CommandIo): Promise<void> {
  const print = (link: string) => io.stdout.write(`${options.json ? jsonText({ link }) : link}\n`);
  if (remoteDirectory(options, io) === undefined)
    return void print(await dashboardLink(dataDirOf(options, io), options.readOnly));
  await withClient(options, io, async (client) => {
    // A wrong key or a dead cluster should end the command, not fill the page with errors.
    await client.call('peers', {});
    const { serveDashboard } = await import('../admin/rpc/server.ts');
    const server = await serveDashboard(
      await forwarded(client),
      options.port ?? 0,
      options.readOnly === true,
    );
    const interrupted = Promise.withResolvers();
    process.once('SIGINT', interrupted.resolve).once('SIGTERM', interrupted.resolve);
    print(server.link);
    if (!options.json) io.stderr.write('The link works on this computer, until you press Ctrl-C.\n');
    await interrupted.promise;
    await server.close();
  });
}

/** Returns all methods, as calls of `client`. */
async function forwarded(client: RpcCaller) {
  const { METHODS, isMethodName } = await import('../admin/rpc/methods/methods.ts');
  return Object.keys(METHODS)
    .filter(isMethodName)
    .map((name) => ({
      ...METHODS[name],
      name,
      async call(params: unknown, { signal, isReadOnly }: CallContext) {
        const result = await client.call(name, params as never, { signal });
        // The PoP sees the operator's key, and not the token of the page.
        return name === 'overview' ? { ...result, readOnly: isReadOnly } : result;
      },
    }));
}
