import { expect, it } from 'vitest';
import { type ProbeOutcome, Prober, type ProbeTarget } from '../../../actors/steering/prober.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { RoutingReport } from '../../../protocol/routing/report.ts';
import { CountingMetrics, settled, silentLog } from '../../support/step-clock.ts';

const ADDRESS = '192.0.2.1';

/** Returns a prober that has probed a peer, whose ports that are not `open` give `outcome`. */
async function probed(listening: number[], open: number[], outcome: ProbeOutcome, addresses: string[] = []) {
  const self: ProbeTarget = {
    id: 'a' as PopId,
    addresses,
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
      port: async ({ port }) => (open.includes(port) ? 'answered' : outcome),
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
  return prober;
}

it.each([
  ['a container whose port 8080 is published as 80', [8080], [80], []],
  ['a further listener for internal use', [80, 8081], [80], []],
  ['a firewall that admits only 443', [80, 443], [443], [80]],
  ['a firewall that admits nothing', [8080], [], [8080]],
])('The prober judges %s', async (_, listening, open: number[], closed) => {
  const prober = await probed(listening, open, 'timeout');
  expect(prober.closed.map(([, , port]) => port)).toEqual(closed);
  expect(prober.probed).toEqual([['b', ADDRESS, closed.length === 0]]);
});

it.each([
  ['192.0.2.2', [['b', ADDRESS, false]]],
  ['2001:db8::2', []],
])('The prober at %s counts an address without a route only if it serves that family', async (own, votes) => {
  expect((await probed([80], [], 'unroutable', [own])).probed).toEqual(votes);
});
