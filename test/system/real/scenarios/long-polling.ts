import { createServer, type ServerResponse } from 'node:http';
import { text } from 'node:stream/consumers';
import { until } from '../../../e2e/daemon.ts';
import { program } from '../harness/program.ts';

/** Each GET waits for the next event. A request that is held back on its way misses it. */
export const longPolling = program({
  name: 'long polling',
  needs: [],
  async start({ stage }) {
    const waiting: ServerResponse[] = [];
    const announce = (event: string) => {
      for (const response of waiting.splice(0))
        response.writeHead(200, { 'cache-control': 'no-store' }).end(event);
    };
    const server = createServer(async (request, response) => {
      if (request.method === 'GET') return waiting.push(response);
      announce(await text(request));
      return response.writeHead(204).end();
    });
    return { port: await stage.listen(server), waiting, announce };
  },
  async scenario(run, origin) {
    const [ann, bob] = run.users;
    const listeners = [...run.users, run.user(0), run.user(0), run.user(1)];
    const listen = (cause: () => unknown) => async () => {
      const [events] = await Promise.all([
        Promise.all(listeners.map(async (user) => (await user.get('/events')).text)),
        until('the origin holds all requests', () => origin.waiting.length === listeners.length, 30_000).then(
          cause,
        ),
      ]);
      return events;
    };

    await run.twice(
      'the origin announces',
      ann,
      listen(() => origin.announce('news')),
    );
    await run.step(
      'Bob announces',
      bob,
      listen(() => bob.send('POST', '/events', {}, 'hello')),
    );
    await run.deploy();
    await run.step(
      'the origin announces',
      ann,
      listen(() => origin.announce('more news')),
    );
  },
});
