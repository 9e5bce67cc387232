import { signTable } from '../../../node/cli/apply/signer.ts';
import type { CharterKey } from '../../../node/cluster/charter-keys.ts';
import { charterFromTable } from '../../../node/cluster/charter-toml.ts';
import { type OperatorCall, SURVEY_CALL } from '../../../protocol/admin/operator/calls.ts';
import { COMMIT_CALL, HISTORY_CALL, STANDING_CALL } from '../../../protocol/admin/operator/change-calls.ts';
import { OUTCOME } from '../../../protocol/admin/operator/orders.ts';
import { type SignedCharter, termsOf } from '../../../protocol/cluster/charter/document.ts';
import { CLUSTER, credentialsOf, GENESIS, OPERATOR_KEY, REGIONS, STALE_HOST } from '../cluster/operator.ts';
import type { SeededDraws } from '../world/random.ts';
import { type Conduct, SimulatedApply } from './apply.ts';
import { Fleet } from './fleet.ts';

/** A charter that blocks these paths, each with a rule of its own. */
export const blocking = (names: readonly string[], settings: object = {}) => ({
  regions: REGIONS,
  sites: [
    {
      id: 'files',
      hosts: [STALE_HOST],
      origin: `http://${STALE_HOST}`,
      rules: ['first', ...names].map((name) => ({ name, path: [`/${name}`], respond: 403 })),
      ...settings,
    },
  ],
});

const FIRST = charterFromTable(blocking([]), CLUSTER.name, GENESIS, OPERATOR_KEY);

export const signedBy = (key: CharterKey, version: number, table: Record<string, unknown>): SignedCharter =>
  signTable(key, { file: 'charter.toml', table }, version, [FIRST]);

export async function startFleet(draws: SeededDraws, size: number): Promise<[Fleet, SimulatedApply]> {
  const fleet = new Fleet(draws);
  const apply = new SimulatedApply(fleet);
  for (const files of credentialsOf(size, size, FIRST)) await apply.start(fleet.build(files));
  await fleet.pass(5_000);
  return [fleet, apply];
}

/** Changes the replies to one call. */
const altering =
  <Reply>(
    call: OperatorCall<never, Reply> | OperatorCall<unknown, Reply>,
    alter: (reply: Reply) => Reply,
  ): Conduct =>
  async ({ name }, obey) => {
    const outcome = await obey();
    if (name !== call.name) return outcome;
    try {
      return OUTCOME.encode(
        call.reply.encode(alter(call.reply.decode(OUTCOME.decode(outcome) as Uint8Array))),
      );
    } catch {
      // It is an error, or the receipt of another PoP.
      return outcome;
    }
  };

const LAST_VERSION = Number.MAX_SAFE_INTEGER - 1;

export const liesIn = ({ machines }: Fleet) =>
  ({
    'claims the last version': altering(STANDING_CALL, (own) => ({
      ...own,
      version: LAST_VERSION,
      seen: LAST_VERSION,
    })),
    'knows no other PoP': altering(SURVEY_CALL, ({ pops }) => ({
      pops: pops.slice(0, 1),
      revocations: undefined,
    })),
    'calls all others drained': altering(COMMIT_CALL, (own) => ({
      ...own,
      drained: machines.map(({ pop }) => pop.id),
    })),
    'hides the history': altering(HISTORY_CALL, () => ({ revisions: [], applied: LAST_VERSION })),
    'acknowledges for everybody': async ({ name, request }, obey) => {
      if (name !== COMMIT_CALL.name) return obey();
      const { version, hash } = termsOf(
        COMMIT_CALL.request.decode(request).charter,
        CLUSTER.operatorKey,
        GENESIS,
      );
      return OUTCOME.encode(
        COMMIT_CALL.reply.encode({ version, hash, seen: version, needsRestart: false, drained: [] }),
      );
    },
  }) satisfies Record<string, Conduct>;
