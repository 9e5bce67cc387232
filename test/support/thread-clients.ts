import { Client } from 'undici';
import { HEALTH_PATH } from '../../node/http/admission/probes.ts';
import type { ThreadState } from '../../node/http/listeners/listeners.ts';

/** Opens connections until there is one to each HTTP thread, in their order. No other client may be active. */
export async function connectToEachThread(
  url: string,
  states: () => Promise<readonly ThreadState[]>,
): Promise<Client[]> {
  let before = await states();
  const clients: (Client | undefined)[] = before.map(() => undefined);
  while (clients.includes(undefined)) {
    const client = new Client(url, { allowH2: false, connect: { rejectUnauthorized: false } });
    await get(client, HEALTH_PATH);
    let thread = -1;
    // The counts of a thread are late if it gets no processor time for a second.
    while (thread < 0) {
      const after = await states();
      thread = after.findIndex(({ relayed }, at) => relayed !== before[at]?.relayed);
      before = after;
    }
    await clients[thread]?.close();
    clients[thread] = client;
  }
  return clients.filter((client) => client !== undefined);
}

export async function get(client: Client, path: string, headers: Record<string, string> = {}) {
  const response = await client.request({ method: 'GET', path, headers });
  return { ...response, body: Buffer.from(await response.body.arrayBuffer()) };
}
