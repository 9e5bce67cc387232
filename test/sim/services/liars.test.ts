import { expect, it, onTestFinished } from 'vitest';
import { longIf } from '../../support/long.ts';
import '../../../node/admin/monitor/overview.ts';
import { status } from '../../../node/admin/rpc/methods/status.ts';
import { printStatus } from '../../../node/admin/rpc/results/status.ts';
import type { Forgery } from '../cluster/forger.ts';
import { lyingPop, type Misbehavior } from '../cluster/lying-pop.ts';
import { charterOf } from '../cluster/operator.ts';
import type { Lie } from '../consensus/liar.ts';
import { SharedWork } from '../world/planner.ts';
import { SeededDraws } from '../world/random.ts';
import { CALL, openServices } from '../world/services.ts';
import { FILES, HOST, ServedCluster } from './world.ts';

interface Case {
  readonly deed: string;
  readonly misbehaviors?: Misbehavior[];
  readonly lies?: Lie[];
  readonly forgeries?: Forgery[];
  /** Evidence from decisions takes several epochs of 30 s. */
  readonly seconds?: number;
  readonly files?: number;
}

const CASES: Case[] = [
  { deed: 'has sent damaged replicas', misbehaviors: ['corrupt'] },
  { deed: 'keeps offering replicas that are forged', forgeries: ['body'] },
  { deed: 'has signed two different proposals', misbehaviors: ['votes'], lies: ['equivocate'], seconds: 120 },
  { deed: 'is connected, but takes no part', misbehaviors: ['votes'], lies: ['mute'], seconds: 120 },
  { deed: 'keeps forecasting', misbehaviors: ['wild'], seconds: 600, files: 3 },
];

for (const one of CASES)
  it(`The status names a PoP that ${one.deed}`, longIf(one.seconds === 600), async () => {
    const { deed, misbehaviors = [], lies = [], forgeries = [], seconds = 60, files = FILES.length } = one;
    const around = {
      size: 4,
      side: [0, 1],
      charter: charterOf(30_000, 1, {}),
      work: new SharedWork(),
      wild: false,
      forgeries,
    };
    const liar = lyingPop(2, new SeededDraws(1), around, { misbehaviors, lies });
    // Real gossip is relayed, so each side also gets what the other was told.
    const tell = liar.network.gossip.bind(liar.network);
    if (lies.length > 0)
      liar.network.gossip = (topic, bytes) => [
        ...new Set(around.side.flatMap((to) => tell(topic, bytes, to))),
      ];
    const cluster = new ServedCluster({ shield: 'off' }, { morePops: 1, lies: liar });
    onTestFinished(() => cluster.stop());
    await cluster.start(cluster.pops, 3_000);
    const [observer, neighbor, faulty] = cluster.pops;
    const [daemon = expect.unreachable()] = await cluster.finish(
      Promise.all(cluster.pops.map((pop) => openServices(pop, () => undefined))),
    );
    let verdict = '';
    for (
      let turn = 0, latest = observer.now + 1_000 * seconds;
      observer.now < latest && !verdict.includes(deed);
      turn += 1
    ) {
      const paths = [0, 1, 2].map((at) => `/v1/${(3 * turn + at) % files}.bin`);
      for (const pop of [faulty, neighbor]) {
        await cluster.finish(
          Promise.all(paths.map((path) => pop.request({ host: HOST, path, address: `10.0.${turn}.1` }))),
        );
        await cluster.pass(2_000);
      }
      verdict = printStatus(await cluster.finish(status.call({}, daemon, CALL)));
    }
    expect(verdict).toContain(`pop-2 ${deed}`);
  });
