import { addressIn, STALE_HOST } from '../cluster/operator.ts';
import { bodyAt, type DistantCluster } from './world.ts';

/** Returns the paths of a build. */
export const jobOf = (folder: string, length: number): string[] =>
  Array.from({ length }, (_, file) => `/${folder}/${file}~1000`);

/** Requests each path after the previous response, and returns the virtual ms of all. Throws if a body is wrong. */
export async function build(cluster: DistantCluster, pop: number, paths: readonly string[]): Promise<number> {
  const server = cluster.pop(pop);
  const startedAt = server.demandNow;
  for (const path of paths) {
    const request = { host: STALE_HOST, path, address: addressIn(pop, 1), headers: cluster.headers };
    const response = await cluster.finish(server.request(request));
    if (!response?.body.equals(bodyAt(path))) throw new Error(`${path} has a wrong body`);
    // The client's own work
    await cluster.wait(5);
  }
  const ms = server.demandNow - startedAt;
  await cluster.wait(1_000);
  return ms;
}
