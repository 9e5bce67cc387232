import { expect, it } from 'vitest';
import { Prober, type ProbeTarget } from '../../../actors/steering/prober.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { RoutingReport } from '../../../protocol/routing/report.ts';
import { CountingMetrics, settled, silentLog } from '../../support/step-clock.ts';

const ADDRESS = '192.0.2.1';

it.each([
  ['a container whose port 8080 is published as 80', [8080], [80], []],
  ['a further listener for internal use', [80, 8081], [80], []],
  ['a firewall that admits only 443', [80, 443], [443], [80]],
  ['a firewall that admits nothing', [8080], [], [8080]],
])('The prober judges %s', async (_, listening, open: number[], closed) => {
  const self: ProbeTarget = {
    id: 'a' as PopId,
    addresses: [],
    ports: undefined,
    isConnected: true,
    report: undefined,
  };
  const report: Partial<RoutingReport> = {
    listeners: listening.map((port) => [ADDRESS, port, false]),
    unproven: [ADDRESS],
  };
  const ports = { http: 80, https: 443, dns: 53 };
  const peer = { ...self, id: 'b' as PopId, addresses: [ADDRESS], ports, report: report as RoutingReport };
  const prober = new Prober(
    self.id,
    'auto',
    {
      port: async ({ port }) => (open.includes(port) ? 'answered' : 'timeout'),
      origin: async () => true,
      originFailedAt: () => undefined,
    },
    { pipe: (work, done) => void work.then(done), log: silentLog, metrics: new CountingMetrics() },
    () => undefined,
  );
  for (const which of ['all', 'new'] as const) {
    prober.probePorts([self, peer], which);
    await settled();
  }
  expect(prober.closed.map(([, , port]) => port)).toEqual(closed);
  expect(prober.probed).toEqual([[peer.id, ADDRESS, closed.length === 0]]);
});
