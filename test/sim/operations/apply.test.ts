import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { HOLD_MS } from '../../../node/admin/canary/canary.ts';
import { charterFromTable } from '../../../node/cluster/charter-toml.ts';
import { SURVEY_CALL } from '../../../protocol/admin/operator/calls.ts';
import { COMMIT_CALL } from '../../../protocol/admin/operator/change-calls.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import {
  addressIn,
  CLUSTER,
  credentialsOf,
  GENESIS,
  OPERATOR_KEY,
  REGIONS,
  STALE_HOST,
} from '../cluster/operator.ts';
import { SeededDraws } from '../world/random.ts';
import { CANARY_MS, type Command, SimulatedApply } from './apply.ts';
import { Fleet, type Machine, versionIn } from './fleet.ts';

const tableOf = (settings: object) => ({
  regions: REGIONS,
  sites: [{ id: 'files', hosts: [STALE_HOST], origin: `http://${STALE_HOST}`, ...settings }],
});
/** Both changes block a path that only the test asks for, which shows who serves them. */
const GOOD = { rules: [{ path: ['/probe'], respond: 403 }] };
/** The origin has nothing under this name. */
const BAD = { ...GOOD, originHost: 'wrong.example' };
const REQUEST_GAP_MS = 200;

let fleet: Fleet;
let apply: SimulatedApply;
let canary: Machine;
/** The machines whose clients have got an error. */
let failing: Set<Machine>;

function keepRequesting(client = 0): void {
  for (const machine of fleet.running)
    void machine.pop
      .request({ host: STALE_HOST, path: '/page', address: addressIn(machine.pop.index, client) })
      .then((response) => response && response.status !== 200 && failing.add(machine));
  fleet.clock.after(REQUEST_GAP_MS, () => keepRequesting(client + 1));
}

/** Returns the version of each running PoP's charter, and the sites that it serves. */
async function states(): Promise<string[]> {
  const all: string[] = [];
  for (const machine of fleet.running) {
    const { status } = await fleet.get(machine, fleet.page, '/probe');
    all.push(`${versionIn(machine)} ${status === 403 ? 'new' : 'old'}`);
  }
  return all;
}
const UNCHANGED = ['1 old', '1 old', '1 old'];
const CHANGED = ['2 new', '2 new', '2 new'];

async function runHalfway(): Promise<Command> {
  const command = apply.run(tableOf(GOOD), canary);
  await fleet.pass(CANARY_MS / 2);
  expect(await states()).toEqual(['1 new', '1 old', '1 old']);
  return command;
}

function atFirstCommit(fault: () => void): void {
  apply.onAnswer = (call) => {
    if (call !== COMMIT_CALL.name) return;
    apply.onAnswer = () => undefined;
    fault();
  };
}

beforeEach(async () => {
  fleet = new Fleet(new SeededDraws(1));
  apply = new SimulatedApply(fleet);
  failing = new Set();
  const charter = charterFromTable(tableOf({}), CLUSTER.name, GENESIS, OPERATOR_KEY);
  for (const files of credentialsOf(3, 3, charter)) await apply.start(fleet.build(files));
  canary = fleet.machines[0]!;
  keepRequesting();
  await fleet.pass(15_000);
});

afterEach(() => {
  for (const machine of fleet.machines) fleet.destroy(machine);
});

describe('presage apply', () => {
  it('serves a change at the canary first, and then everywhere', async () => {
    const { result } = await runHalfway();
    expect(await fleet.finish(result)).toMatchObject({ outcome: 'applied', missing: [] });
    expect(await states()).toEqual(CHANGED);
    expect(failing.size).toBe(0);
  });

  it('gets the acknowledgment of a PoP that was too busy when the command began', async () => {
    const { clock, machines } = fleet;
    const recovery = sleep(clock, 7_000);
    apply.liars.set(machines[2]!, (_, obey) => recovery.then(obey));
    const { result } = apply.run(tableOf(GOOD), canary);
    expect(await fleet.finish(result)).toMatchObject({ outcome: 'applied', missing: [] });
  });

  it('finds the direct route to a distant PoP, although a detour has replied first', async () => {
    const far = fleet.machines[2]!;
    const link = await fleet.finish(apply.connect({ far }));
    const wanted = link.pops.filter(({ pop }) => pop === far.pop.id);
    expect(await link.directPops([])).toHaveLength(2);
    expect(await fleet.finish(link.directPops(wanted))).toHaveLength(3);
    const confidential = { ...SURVEY_CALL, isConfidential: true as const };
    const { pops } = await fleet.finish(link.call(wanted[0]!, confidential, undefined));
    expect(pops).toHaveLength(3);
  });

  it('refuses a change that fails in the rehearsal, and harms no client', async () => {
    const { outcome, rehearsal } = await fleet.finish(apply.run(tableOf(BAD), canary).result);
    expect([outcome, failing.size]).toEqual(['refused', 0]);
    expect(rehearsal.findings).toMatchObject([
      { url: `http://${STALE_HOST}/page`, before: '200', after: '404', pops: { length: 3 } },
    ]);
  });

  it('finds the cache of all PoPs again after a wrong origin, but nothing that was purged', async () => {
    const statuses = async (resource = fleet.logo) => {
      const all = [];
      for (const machine of fleet.machines) all.push((await fleet.get(machine, resource)).status);
      return all;
    };
    await statuses();
    await fleet.pass(5_000);
    fleet.origin.down = true;
    await fleet.finish(apply.run(tableOf(BAD), undefined, { force: true }).result);
    expect(await statuses()).toEqual([502, 502, 502]);
    const { store, sites, actors } = canary.pop.running!;
    const bodies = store.purges.purgesFor(
      sites.all[0]!.id,
      { kind: 'prefix', prefix: fleet.page.key },
      false,
    );
    const request = { kind: store.purges.name, bodies, wait: true };
    await fleet.finish(actors.notices.ask<unknown>((reply) => ({ type: 'issue', request, reply }), 30_000));
    expect((await fleet.finish(apply.run(tableOf(GOOD)).result)).outcome).toBe('applied');
    expect([await statuses(), await statuses(fleet.page)]).toEqual([
      [200, 200, 200],
      [502, 502, 502],
    ]);
  });

  it('rolls back a forced change that fails at the canary, and keeps none of its errors', async () => {
    const result = await fleet.finish(apply.run(tableOf(BAD), canary, { force: true }).result);
    expect(result.outcome).toBe('rolled-back');
    expect(result.trial?.elapsedMs).toBeLessThan(CANARY_MS);
    expect([...failing].map(({ pop }) => pop.index)).toEqual([canary.pop.index]);
    expect(await states()).toEqual(UNCHANGED);
    failing.clear();
    await fleet.pass(5_000);
    expect(failing.size).toBe(0);
  });

  it('lets a second command wait for the first', async () => {
    const commands = [await runHalfway(), apply.run(tableOf(GOOD), fleet.machines[1]!)];
    const results = await fleet.finish(Promise.all(commands.map(({ result }) => result)));
    expect(results.map(({ outcome }) => outcome)).toEqual(['applied', 'unchanged']);
  });

  it('rolls back without an operator who has vanished, and admits the next one', async () => {
    (await runHalfway()).kill();
    await fleet.pass(HOLD_MS + 1_000);
    expect(await states()).toEqual(UNCHANGED);
    expect(
      (await fleet.finish(apply.run(tableOf({ rules: [{ path: ['/other'], respond: 403 }] }), canary).result))
        .outcome,
    ).toBe('applied');
  });

  it('completes without an operator who vanishes after the first commit', async () => {
    atFirstCommit((await runHalfway()).kill);
    await fleet.pass(CANARY_MS);
    expect(await states()).toEqual(CHANGED);
  });

  it.each([
    ['has restarted', 1_000],
    ['no longer replies', 2 * HOLD_MS],
  ])('changes nothing if the canary crashes and %s', async (reason, downMs) => {
    const { result } = await runHalfway();
    fleet.crash(canary);
    await fleet.pass(downMs);
    await apply.start(canary);
    expect(await fleet.finish(result)).toMatchObject({
      outcome: 'rolled-back',
      trial: { reasons: [expect.stringContaining(reason)] },
    });
    expect(await states()).toEqual(UNCHANGED);
  });

  it.each([
    ['the canary', 0],
    ['another PoP', 2],
  ])('names %s if it crashes during the commit, and it catches up', async (_, index) => {
    const machine = fleet.machines[index]!;
    const { result } = await runHalfway();
    atFirstCommit(() => fleet.crash(machine));
    expect(await fleet.finish(result)).toMatchObject({
      outcome: 'incomplete',
      missing: [{ name: machine.pop.certificate.name }],
    });
    await apply.start(machine);
    await fleet.pass(10_000);
    expect(await states()).toEqual(CHANGED);
  });
});
