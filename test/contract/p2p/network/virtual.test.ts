import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { popOf, readRevocations } from '../../../sim/cluster/operator.ts';
import { ProcessLife, VirtualClock } from '../../../sim/world/clock.ts';
import { PERFECT, VirtualNetwork } from '../../../sim/world/links.ts';
import { ClusterNetwork } from '../../../sim/world/network.ts';
import { networkContract } from './suite.ts';

/** Virtual time advances by `VIRTUAL_MS` every `STEP_MS` of real time, because the suite uses real timers. */
const STEP_MS = 2;
const VIRTUAL_MS = 20;
const SETTLE_STEPS = 5_000;

networkContract('the simulated network', async (count) => {
  const clock = new VirtualClock();
  const links = new VirtualNetwork(clock, seededRandom(1), PERFECT);
  const network = new ClusterNetwork(links, {
    clock,
    random: seededRandom(2),
    revocations: { read: readRevocations },
  });
  let running = true;
  const goOn = async (): Promise<void> => {
    while (running) {
      await clock.runSettled(VIRTUAL_MS);
      await new Promise((resolve) => setTimeout(resolve, STEP_MS));
    }
  };
  void goOn();
  const lives = Array.from({ length: count }, () => new ProcessLife());
  const pops = lives.map((life, index) => network.join(index, popOf(index).certificate, life));
  return {
    pops,
    settle: async (condition) => {
      for (let step = 0; step < SETTLE_STEPS && !condition(); step += 1)
        await new Promise((resolve) => setTimeout(resolve, STEP_MS));
    },
    remove: async (index) => {
      lives[index]?.end();
      network.leave(pops[index]!.self, false);
    },
    close: async () => {
      running = false;
    },
  };
});
