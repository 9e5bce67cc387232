import { describe, expect, it } from 'vitest';
import { DecidedChain } from '../../../../protocol/consensus/agreement/chain.ts';
import { commitStatement, digestOf, encodeHeader } from '../../../../protocol/consensus/agreement/header.ts';
import type { BuiltHeader } from '../../../../protocol/consensus/agreement/height.ts';
import {
  type Cert,
  type DecisionMessage,
  decodeConsensus,
  encodeConsensus,
} from '../../../../protocol/consensus/agreement/messages.ts';
import { quorumOf } from '../../../../protocol/consensus/agreement/quorum.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { GENESIS, popOf, signatureOf } from '../../../sim/consensus/pop.ts';

const verify = (pop: PopId, message: Uint8Array, signature: Uint8Array) =>
  Buffer.compare(signatureOf(pop, message), signature) === 0;
const popsOf = (size: number) => Array.from({ length: size }, (_, index) => popOf(index));
const chainOf = (founders: readonly PopId[]) =>
  new DecidedChain({ genesis: GENESIS, founders, genesisState: new Uint8Array(1), verify });

/** Decides heights, at each of which one PoP joins the founders or leaves again. */
function decided(founders: readonly PopId[], heights: number): DecidedChain {
  const chain = chainOf(founders);
  const more = [...founders, popOf(founders.length)];
  for (let height = 1; height <= heights; height += 1) {
    const roster = chain.roster;
    const state = Uint8Array.of(height & 255);
    const header = {
      height,
      previous: chain.hash,
      stateHash: digestOf(state),
      included: roster.map((pop, slot) => [slot, digestOf(Buffer.from(pop))] as const),
      roster: roster.length === founders.length ? more : founders,
    };
    const bytes = encodeHeader(header);
    const built: BuiltHeader = { header, bytes, hash: digestOf(bytes), state, operations: [] };
    const statement = commitStatement(GENESIS, height, built.hash);
    const cert: Cert = roster
      .slice(0, quorumOf(roster.length).quorum)
      .map((pop, slot) => [slot, signatureOf(pop, statement)] as const);
    chain.append(built, cert, roster, []);
  }
  return chain;
}

/** Returns the catch-up response of `chain` from `height` on, after encoding and decoding it. */
function responseOf(chain: DecidedChain, height: number): DecisionMessage {
  const bytes = encodeConsensus({ kind: 'decision', ...chain.answer(height)!, held: [height, 0] });
  expect(bytes.length).toBeLessThan(4 << 20);
  return decodeConsensus(bytes) as DecisionMessage;
}

/** Requests decisions until `newcomer` has the tip. Returns the number of responses. */
function catchUp(newcomer: DecidedChain, source: DecidedChain): number {
  for (let responses = 1; responses < 100; responses += 1) {
    const verified = newcomer.verify(responseOf(source, newcomer.nextMissing));
    if (!verified) continue;
    newcomer.append(verified.built, verified.cert, verified.roster, verified.changes);
    return responses;
  }
  throw new Error('not caught up');
}

describe('DecidedChain', () => {
  it.each([
    ['of 20 heights', 5, 20, 1],
    ['of more than a thousand changes', 5, 1_100, 2],
    ['in a cluster of 300', 300, 64, 2],
  ])('catches up on a chain %s', (_name, size, heights, parts) => {
    const founders = popsOf(size);
    const source = decided(founders, heights);
    const newcomer = chainOf(founders);
    expect(catchUp(newcomer, source)).toBe(parts);
    expect(newcomer.hash).toBe(source.hash);
    expect(newcomer.roster).toEqual(source.roster);
    // The newcomer keeps the certificates, so that other PoPs can catch up from it.
    const next = chainOf(founders);
    catchUp(next, newcomer);
    expect(next.hash).toBe(source.hash);
  });

  it('resumes catching up after a forged or outdated response', () => {
    const founders = popsOf(5);
    const source = decided(founders, 1_100);
    const newcomer = chainOf(founders);
    expect(newcomer.verify(responseOf(source, newcomer.nextMissing))).toBeUndefined();
    const { nextMissing: missing } = newcomer;
    expect(missing).toBeGreaterThan(1_000);

    const next = responseOf(source, missing);
    const [[header, cert]] = next.headers as [DecisionMessage['headers'][number]];
    const forged = cert.map(([slot, signature]) => [slot, signature.map((byte) => byte ^ 1)] as const);
    expect(() => newcomer.verify({ ...next, headers: [[header, forged]] })).toThrow(
      'too few valid signatures',
    );
    expect(newcomer.nextMissing).toBe(missing);
    // Next come a repeat of the first response and a response from a peer that is behind.
    expect(newcomer.verify(responseOf(source, 1))).toBeUndefined();
    expect(newcomer.nextMissing).toBe(missing);
    const behind = newcomer.verify(responseOf(decided(founders, 10), 1));
    expect(behind?.built.header.height).toBe(10);

    catchUp(newcomer, source);
    expect(newcomer.hash).toBe(source.hash);
  });
});
