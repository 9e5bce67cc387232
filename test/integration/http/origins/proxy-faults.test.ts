import { createServer } from 'node:http';
import { expect, it, onTestFinished } from 'vitest';
import { ProxyFaults } from '../../../../node/daemon/proxy-faults.ts';
import { OutgoingProxy } from '../../../../node/platform/outgoing-proxy.ts';
import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { printProblem, problem } from '../../../../protocol/core/problems.ts';
import { freePort } from '../../../support/ports.ts';

it('blames the proxy while it is down or refuses, and the origins once it cannot reach them', async () => {
  const port = await freePort();
  const settings = { url: `http://127.0.0.1:${port}`, except: [] };
  const faults = new ProxyFaults(new OutgoingProxy(settings));
  onTestFinished(faults.close);
  const pop = {
    sites: { ofId: (id: string) => ({ origin: `http://${id}.test` }) as Site },
    failures: { list: () => [] },
  };
  const down = ['a', 'b', 'reset', 'unasked', 'direct'].map((site) =>
    problem('ORIGIN_DOWN', `${site} is down`, null, site),
  );
  const shown = () => faults.attribute(down, pop).map(printProblem);
  // Each thread has an object of its own.
  const dial = (host: string) =>
    expect(new OutgoingProxy(settings).tunnel(host, 80, new AbortController().signal)).rejects.toThrow();

  await Promise.all(['a.test', 'b.test', 'reset.test', 'unasked.test'].map(dial));
  await expect
    .poll(shown)
    .toEqual([
      `the proxy ${settings.url} fails with ECONNREFUSED: check it, and proxy.url`,
      'direct is down',
    ]);

  const server = createServer().on('connect', ({ url }, socket) =>
    url === 'reset.test:80'
      ? socket.destroy()
      : socket.end(`HTTP/1.1 ${url === 'a.test:80' ? 403 : 502} No\r\n\r\n`),
  );
  await new Promise<void>((resolve) => server.listen(port, '127.0.0.1', resolve));
  onTestFinished(() => void server.close());
  await Promise.all(['a.test', 'b.test', 'reset.test'].map(dial));
  await expect
    .poll(shown)
    .toEqual([
      expect.stringMatching(/CONNECT a.test:80 with 403: allow/),
      'b is down',
      'reset is down',
      'unasked is down',
      'direct is down',
    ]);

  // The denial of one folder of a site does not explain the outage of another.
  const folders = ['a', 'b'].map((name) => ({
    ...problem('ORIGIN_DOWN', `/${name}/ is down`, null, 'mirror'),
    servers: [`http://${name}.test`],
  }));
  expect(faults.attribute(folders, pop).map(printProblem)).toEqual([
    expect.stringMatching(/CONNECT a.test:80 with 403/),
    '/b/ is down',
  ]);
});
