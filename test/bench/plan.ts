import { Plan, popsOf } from '../../protocol/consensus/decision/plan.ts';
import { decodeProposal, proposalBytesMax } from '../../protocol/consensus/decision/proposal.ts';
import { decodeState, encodeState } from '../../protocol/consensus/decision/state-codec.ts';
import { transition } from '../../protocol/consensus/decision/transition.ts';
import { charterOf } from '../property/consensus/decision/charter.ts';
import { trust } from '../property/consensus/decision/cluster.ts';
import { decisionLoad } from './decision-load.ts';

const RESOURCES = 20_000;
const POPS = 300;
/** Time budget for deciding and planning at this size. */
const LIMIT_MS = 2_000;
const RUNS = 7;

interface Stage {
  readonly ms: number;
  readonly runs: readonly number[];
}

/** Measures the CPU time of this thread, which other load does not affect. The first run is a warm-up. */
function timed(work: () => unknown): Stage {
  const runs: number[] = [];
  for (let i = 0; i <= RUNS; i += 1) {
    const before = process.threadCpuUsage();
    work();
    const { user, system } = process.threadCpuUsage(before);
    if (i > 0) runs.push(Math.round((user + system) / 1000));
  }
  return { ms: [...runs].sort((a, b) => a - b)[RUNS >> 1]!, runs };
}

/** Times the stages that follow a decision: decoding proposals, the transition, coding the state, and planning. */
function deciding(pops: number): Record<string, Stage> {
  const { state, bodies } = decisionLoad(RESOURCES, pops);
  const limit = proposalBytesMax(pops);
  const included = () => bodies.map((body, slot) => ({ slot, proposal: decodeProposal(body, limit) }));
  const proposals = included();
  const chain = 'ab'.repeat(32);
  const next = transition(state, chain, proposals, trust);
  const encoded = encodeState(next);
  const regions = [...new Set(next.members.map(({ region }) => region))];
  const near = Object.fromEntries(regions.map((region) => [region, 100]));
  const charter = { ...charterOf(), distances: Object.fromEntries(regions.map((region) => [region, near])) };
  return {
    bodies: timed(included),
    transition: timed(() => transition(state, chain, proposals, trust)),
    encode: timed(() => encodeState(next)),
    decode: timed(() => decodeState(encoded)),
    plan: timed(() => new Plan(next.vector, popsOf(next), charter)),
  };
}

/** Measures deciding and planning for 20,000 resources on 5, 30 and 300 PoPs. The reference is `LIMIT_MS`. */
export async function run(options: {
  json: boolean;
}): Promise<
  { name: string; unit: string; ours: number; peer: number; ratio: number; runs: number[] } & Record<
    string,
    unknown
  >
> {
  const sizes = Object.fromEntries([5, 30, POPS].map((pops) => [pops, deciding(pops)]));
  const stages = Object.values(sizes[POPS]!);
  const ours = stages.reduce((total, { ms }) => total + ms, 0);
  const result = {
    name: 'plan',
    unit: 'ms',
    ours,
    peer: LIMIT_MS,
    ratio: ours / LIMIT_MS,
    runs: Array.from({ length: RUNS }, (_, i) => stages.reduce((total, { runs }) => total + runs[i]!, 0)),
    resources: RESOURCES,
    pops: POPS,
    deciding: sizes,
  };
  if (!options.json) {
    console.log(`${RESOURCES} resources; CPU time, median (range) of ${RUNS} runs, ms`);
    for (const [pops, parts] of Object.entries(sizes)) {
      console.log(`${pops} PoPs, proposals of maximum size`);
      for (const [name, { ms, runs }] of Object.entries(parts))
        console.log(`  ${name.padEnd(12)} ${ms} (${Math.min(...runs)} to ${Math.max(...runs)})`);
    }
    console.log(`all for ${POPS} PoPs: ${ours} ms of ${LIMIT_MS} ms`);
  }
  return result;
}
