import { type Edit, loadMutant } from './mutant.ts';
import { Scenario, type ScenarioOptions } from './scenario.ts';

/** A deliberate bug. The simulation must detect it, which shows that its checks work. */
export interface Mutation
  extends Pick<ScenarioOptions, 'included' | 'forgetful' | 'extraLiars' | 'lies' | 'attack'> {
  readonly name: string;
  /** Changes to the source code. Absent if the mutation changes only the simulated world. */
  readonly edits?: readonly Edit[];
  /** Cluster sizes, which the seeds use in rotation. */
  readonly pops: readonly number[];
  /** Minimum share of seeds that must detect it, as measured with a prototype of the protocol. */
  readonly target: number;
}

const SIZES = [2, 3, 4, 5, 6, 7];

/** Changes the quorum for votes. `included` relaxes the check of a decision's size, which would fail trivially. */
const quorum = (code: string, included: ScenarioOptions['included']) => ({
  edits: [
    {
      file: 'sequence.ts',
      text: 'const quorum = quorumOf(roster.length);',
      by: `const sound = quorumOf(roster.length); const quorum = { ...sound, quorum: ${code} };`,
    },
  ],
  ...(included && { included }),
});
const tooSmall = quorum('2 * sound.maxFaulty + 1', ({ maxFaulty }) => 2 * maxFaulty + 1);

export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'quorum one short',
    ...quorum('Math.max(1, sound.quorum - 1)', (sound) => sound.quorum - 1),
    attack: 'camps',
    pops: SIZES,
    target: 0.44,
  },
  { name: 'q = 2b+1 at n = 5', ...tooSmall, attack: 'camps', pops: [5], target: 0.094 },
  { name: 'q = 2b+1 at n = 6', ...tooSmall, attack: 'camps', pops: [6], target: 0.2055 },
  { name: 'no persistence', forgetful: true, attack: 'relapse', pops: SIZES, target: 0.7225 },
  {
    name: 'send before fsync',
    edits: [
      {
        file: 'journal.ts',
        text: 'this.#waiting.after.push(...after);',
        by: 'for (const effect of after) this.#emit(effect);',
      },
    ],
    attack: 'relapse',
    pops: SIZES,
    target: 0.375,
  },
  {
    name: 'coin per node',
    edits: [
      {
        file: 'sequence.ts',
        text: 'new Coin(digestBytes(chain), height, this.chain.favored())',
        by: 'new Coin(digestBytes(digestOf(Buffer.from(chain + me))), height, roster.map((_, slot) => (slot + me) % 2 === 0))',
      },
    ],
    attack: 'sway',
    pops: [4, 7],
    target: 0.0515,
  },
  {
    name: 'AUX accepted outside bin',
    edits: [
      { file: 'height.ts', text: 'forCoin = likely ?', by: 'forCoin = true ?' },
      { file: 'height.ts', text: 'against = unlikely ?', by: 'against = true ?' },
      { file: 'height.ts', text: 'if (likely && unlikely && forCoin', by: 'if (forCoin' },
    ],
    attack: 'gag',
    pops: [4, 7],
    target: 0.59,
  },
  {
    name: 'READY not bound to an id',
    edits: [
      {
        file: 'tally.ts',
        text: 'candidate.readies += 1;',
        by: 'for (const any of this.candidates(slot).values()) any.readies += 1;',
      },
    ],
    lies: ['equivocate'],
    pops: [4, 5, 6, 7],
    target: 0.19,
  },
  {
    name: 'no implied votes',
    edits: [
      { file: 'tally.ts', text: 'if (implied) senders |=', by: 'if (false) senders |=' },
      {
        file: 'tally.ts',
        text: 'if (!this.#decided[value].has(slot, sender)) return false;',
        by: 'return false;',
      },
    ],
    attack: 'wedge',
    pops: [4, 7],
    target: 0.1545,
  },
  {
    name: 'gossip only, no resend',
    edits: [
      {
        file: 'outbox.ts',
        text: 'this.#resendAt = now + this.#resendMs * jitter;',
        by: 'this.#resendAt = NEVER;',
      },
    ],
    attack: 'drought',
    pops: SIZES,
    target: 0.7,
  },
  {
    name: 'vote 0 by timer',
    edits: [{ file: 'height.ts', text: 'if (votes.included < this.quorum.quorum) return false;', by: '' }],
    attack: 'belated',
    pops: SIZES,
    target: 0.91,
  },
  { name: 'one Byzantine PoP too many, n = 4', extraLiars: 1, attack: 'camps', pops: [4], target: 0.845 },
  { name: 'one Byzantine PoP too many, n = 7', extraLiars: 1, attack: 'camps', pops: [7], target: 0.946 },
];

/** Returns a function that runs one seed, with the mutation unless `isSound`, and returns the violation, if any. */
export async function prepare(
  mutation: Mutation,
): Promise<(seed: number, isSound?: boolean) => string | undefined> {
  const { edits, included, forgetful, extraLiars, lies, attack } = mutation;
  const machine = edits && (await loadMutant(edits));
  const world = { ...(lies && { lies }), ...(attack && { attack }) };
  const broken = {
    ...(machine && { machine }),
    ...(included && { included }),
    ...(forgetful && { forgetful }),
    ...(extraLiars && { extraLiars }),
  };
  return (seed, isSound = false) => {
    const pops = mutation.pops[seed % mutation.pops.length]!;
    return new Scenario({ seed, pops, ...world, ...(isSound ? {} : broken) }).run().broken;
  };
}
