import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { type Fault, SteeredCluster } from './world.ts';

/** Time in which shares must settle, and for which they are then watched, s. */
const SETTLE_S = 300;
const WATCHED_S = 180;
/** Largest swing of a share that has settled. */
const SWING_MAX = 0.1;

/** Returns how far values go both up and down. A drift in one direction is no swing. */
export function swingOf(values: readonly number[]): number {
  const move = (sign: number) =>
    Math.max(
      ...values.map(
        (value, at) => sign * value - Math.min(...values.slice(0, at + 1).map((one) => sign * one)),
      ),
    );
  return Math.min(move(1), move(-1));
}

/** Draws a cluster, an overload and a partial failure. Returns the promises that were broken. */
export async function playSteering(seed: number): Promise<string[]> {
  const random = seededRandom(seed);
  const draw = <T>(choices: readonly T[]): T => choices[random.uint32() % choices.length]!;
  const regions = draw([
    [0, 1, 2, 3, 4, 5],
    [0, 0, 1, 1, 2, 2],
    [0, 0, 0, 1, 2, 3, 3],
  ]);
  const cluster = await SteeredCluster.start({
    seed,
    regions,
    limit: draw(['processor', 'link'] as const),
    loss: draw([0, 0.02]),
    stubborn: draw([0, 0.2]),
  });
  const { pops, demand } = cluster;
  const [hot, victim, fault] = [
    draw(regions),
    draw([...pops.keys()]),
    draw<Fault | undefined>([undefined, 'killed', 'hanging', 'port', 'origin']),
  ];
  const broken: string[] = [];
  const shares = () => pops.map((_, pop) => cluster.shareOf(pop, hot));
  demand.fill(0.15);
  await cluster.pass(30 + draw([0, 3, 7]));
  const before = shares();

  demand[hot] = 1 + 1.2 * random.float();
  pops[victim]!.fault = fault;
  await cluster.pass(25);
  if (fault && cluster.shareOf(victim, regions[victim]!) > 0 && fault !== 'origin')
    broken.push(`DNS names a PoP with the fault ${fault}`);
  await cluster.pass(SETTLE_S);
  const history: number[][] = [];
  const peaks = await cluster.pass(WATCHED_S, () => {
    history.push(shares());
    return Math.max(...pops.map(({ load }) => load));
  });
  const swing = Math.max(...pops.map((_, pop) => swingOf(history.map((one) => one[pop]!))));
  if (swing > SWING_MAX) broken.push(`a share swings by ${swing.toFixed(2)}`);
  if (peaks.filter((load) => load > 1).length > WATCHED_S / 20) broken.push('a PoP stays overloaded');
  if (fault && pops[victim]!.load > 0) broken.push(`clients stay at a PoP with the fault ${fault}`);

  demand.fill(0.15);
  pops[victim]!.fault = undefined;
  await cluster.pass(SETTLE_S + 60);
  if (String(shares()) !== String(before)) broken.push('clients do not return');
  return broken;
}

/** Returns the number of seeds that fail. */
export async function runSteering({
  from,
  seeds,
}: {
  readonly from: number;
  readonly seeds: number;
}): Promise<number> {
  let failed = 0;
  for (let seed = from; seed < from + seeds; seed += 1) {
    const broken = await playSteering(seed);
    if (broken.length === 0) continue;
    failed += 1;
    console.log(`${broken.join('; ')}: npm run sim -- --world steering --from ${seed} --seeds 1`);
  }
  console.log(`${seeds - failed} of ${seeds} seeds passed`);
  return failed;
}
