import { generateKeyPairSync } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { Directory } from '../../../../node/p2p/network/directory.ts';
import { verifyPeerRecord } from '../../../../protocol/cluster/membership/peer-record.ts';
import { popIdOf } from '../../../../protocol/cluster/membership/pop-key.ts';
import { certify, createOperator } from './cluster.ts';

const operator = createOperator();
const { operatorKey } = operator.cluster;
const { privateKey } = generateKeyPairSync('ed25519');
const certificate = certify(operator, privateKey);

/** A PoP that starts at `now`, with a new certificate for transfers. */
function start(now: number, fingerprint: string) {
  const directory = new Directory(
    { self: popIdOf(privateKey), privateKey, certificate, operatorKey, genesis: operator.genesis },
    { now: () => now, learned: () => undefined, revoked: () => undefined },
  );
  directory.setOwn({
    addresses: [],
    version: '1.2.3',
    transfer: { fingerprint: fingerprint.repeat(32), addresses: [] },
  });
  const own = () => verifyPeerRecord(directory.exchange(false).records[0]!, operatorKey, operator.genesis);
  return { directory, own };
}

describe('Directory', () => {
  it('supersedes its peer record from an earlier run whose clock was ahead', () => {
    const now = Date.now();
    const before = start(now + 60_000, 'aa');
    const [old] = before.directory.exchange(false).records;
    const after = start(now, 'bb');
    expect(after.own().sequence).toBeLessThan(before.own().sequence);
    after.directory.learn(old!);
    expect(after.own()).toMatchObject({ transfer: { fingerprint: 'bb'.repeat(32) } });
    expect(after.own().sequence).toBeGreaterThan(before.own().sequence);
  });
});
