import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { PREVIEW_CALL, REHEARSE_CALL } from '../../../protocol/admin/operator/change-calls.ts';
import { draftOf } from '../../../protocol/cluster/charter/document.ts';
import { popIdOf } from '../../../protocol/cluster/membership/pop-key.ts';
import { issueRevocations } from '../../../protocol/cluster/membership/revocation.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { GENESIS, OPERATOR_KEY } from '../cluster/operator.ts';
import { SeededDraws } from '../world/random.ts';
import { charterKey, type RunOptions, type SimulatedApply } from './apply.ts';
import { type Fleet, type Machine, versionIn } from './fleet.ts';
import { blocking, liesIn, signedBy, startFleet } from './lies.ts';

let fleet: Fleet;
let apply: SimulatedApply;
let a: Machine;
let b: Machine;
let c: Machine;

const block = (names: readonly string[], options?: RunOptions) =>
  fleet.finish(apply.run(blocking(names), undefined, options).result);
const documentsOf = ({ pop }: Machine) => pop.running!.operator;
const versions = () => fleet.running.map(versionIn);
const revoke = ({ pop: at }: Machine, version: number, pop: PopId) =>
  at.running!.network!.revoke(
    issueRevocations({ genesis: GENESIS, version, revoked: [{ pop, at: 1, reason: '' }] }, OPERATOR_KEY),
  );
const STEALING = blocking([], { originAuth: { kind: 'header', name: 'x-key', secret: 'origin-key' } });

beforeEach(async () => {
  [fleet, apply] = await startFleet(new SeededDraws(1), 3);
  [a, b, c] = fleet.machines as [Machine, Machine, Machine];
});

afterEach(() => {
  for (const machine of fleet.machines) fleet.destroy(machine);
});

describe('A PoP', () => {
  it('admits no charter that its key may not sign, from a file, a peer or a decision', async () => {
    const expired = signedBy(charterKey('old', 1), 2, blocking(['x']));
    for (const [signed, reason] of [
      [expired, 'is expired'],
      [signedBy(charterKey('ci'), 3, STEALING), 'may not send the secret "origin-key"'],
      [signedBy(charterKey('ci'), 5_000, blocking([])), 'cannot raise the version'],
    ] as const) {
      documentsOf(b).charters.consider(signed);
      expect(documentsOf(b).charters.refusal()).toContain(reason);
    }
    // This PoP has been taken over. It passes the charter on, and gets it decided.
    documentsOf(a).charters.consider(expired, true);
    expect(await fleet.pass(120_000, () => documentsOf(c).charters.highestVersion === 2)).toBe(true);
    fleet.crash(b);
    b.files.charter = expired;
    await apply.start(b);
    await fleet.pass(5_000);
    expect(versions()).toEqual([2, 1, 1]);
    expect(await block([])).toMatchObject({ outcome: 'applied', previousVersion: 1, version: 3 });
  });

  it('tries no draft that would give a secret away', async () => {
    const link = await fleet.finish(apply.connect());
    const draft = draftOf(signedBy(charterKey('ci'), 2, STEALING).encoded);
    await expect(fleet.finish(link.call({ pop: a.pop.id }, PREVIEW_CALL, draft))).rejects.toThrow(
      'may not send',
    );
    const rehearsal = link.call({ pop: a.pop.id }, REHEARSE_CALL, { draft, fetches: true });
    await expect(fleet.finish(rehearsal)).rejects.toThrow('may not send');
  });

  it('that was down takes the charter of a key that has since expired from two witnesses', async () => {
    fleet.crash(c);
    await block(['x'], { signer: charterKey('brief', fleet.now + 15_000) });
    await fleet.pass(15_000);
    fleet.crash(b);
    await apply.start(c);
    await fleet.pass(5_000);
    expect(versions()).toEqual([2, 1]);
    await apply.start(b);
    await fleet.pass(5_000);
    expect(versions()).toEqual([2, 2, 2]);
  });

  it('adds up revocations of any version, passes them on and keeps them', async () => {
    const keys = ['x', 'y', 'z'].map((name) => popIdOf(charterKey(name).key));
    fleet.crash(c);
    for (const [at, version] of [1, 1, 2].entries()) revoke(at === 0 ? a : b, version, keys[at]!);
    await apply.start(c);
    await fleet.pass(5_000);
    for (const machine of [a, b, c]) fleet.crash(machine);
    await apply.start(c);
    for (const name of ['x', 'y', 'z'])
      await expect(block([], { signer: charterKey(name) })).rejects.toThrow('revoked');
  });
});

describe('presage apply', () => {
  it('believes no PoP about versions, or about other PoPs', async () => {
    const lies = liesIn(fleet);
    apply.liars.set(a, lies['claims the last version']);
    expect(await block(['x'])).toMatchObject({ outcome: 'applied', version: 2 });

    const signer = { ...charterKey('ci'), known: (await fleet.finish(apply.connect())).survey };
    const throughA = { signer, reaches: (machine: Machine) => machine === a };
    apply.liars.set(a, lies['knows no other PoP']);
    expect(await block(['x', 'y'], throughA)).toMatchObject({ acknowledged: { length: 3 } });
    apply.liars.set(a, lies['acknowledges for everybody']);
    const forged = { reason: expect.stringContaining('forged') };
    expect(await block(['x', 'y', 'z'], throughA)).toMatchObject({
      outcome: 'incomplete',
      missing: [forged, forged],
    });

    apply.liars.set(a, lies['calls all others drained']);
    fleet.crash(c);
    expect(await block(['x', 'y', 'z'])).toMatchObject({ outcome: 'incomplete' });
    expect(await block(['x', 'y', 'z'])).toMatchObject({ outcome: 'incomplete', differences: [] });
  });

  it('gives nothing to a revoked PoP that replies first', async () => {
    fleet.crash(a);
    revoke(b, 1, a.pop.id);
    await fleet.pass(2_000);
    await apply.start(a);
    apply.liars.set(a, liesIn(fleet)['knows no other PoP']);
    expect(await block(['x'])).toMatchObject({ outcome: 'applied' });
    expect(versions()).toEqual([1, 2, 2]);
  });

  it('lets an urgent change end a canary, and keeps CI from undoing it', async () => {
    const byHand = { signer: charterKey('on-call') };
    apply.liars.set(a, liesIn(fleet)['hides the history']);
    const slow = apply.run(blocking(['x']), c);
    await fleet.pass(3_000);
    expect(await block(['leak'], byHand)).toMatchObject({ outcome: 'applied', version: 2 });
    await expect(slow.result).rejects.toMatchObject({ code: 'CHANGE_BUSY' });

    await expect(block(['x'])).rejects.toThrow(/by on-call.*\n.*rule leak/);
    expect(await block(['leak'])).toMatchObject({ outcome: 'unchanged' });
    // CI has now seen the block, so only the rehearsal objects to lifting it.
    expect(await block([])).toMatchObject({ outcome: 'refused' });
    await block(['leak', 'second'], byHand);
    await expect(block([])).rejects.toMatchObject({ code: 'CHANGE_REVERTS' });
    expect(await block([], { force: true })).toMatchObject({ outcome: 'applied' });
  });
});
