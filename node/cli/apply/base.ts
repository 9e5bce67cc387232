import {
  type KeyStatus,
  objectionTo,
  VERSION_STEP_MAX,
  witnessesAmong,
} from '../../../protocol/admin/operator/authority.ts';
import {
  CHARTERS_CALL,
  type CharterStanding,
  HISTORY_CALL,
  RECALL_CALL,
  STANDING_CALL,
} from '../../../protocol/admin/operator/change-calls.ts';
import {
  type HistoryReport,
  mergeHistories,
  type Revision,
} from '../../../protocol/admin/operator/history.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { openCharter, type SignedCharter } from '../../../protocol/cluster/charter/document.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import { type ClusterLink, type Credentials, type Replied, replied } from '../../p2p/operator/link.ts';

/** How far a version that a PoP only claims to have seen can raise the next one. */
const CLAIM_MAX = VERSION_STEP_MAX / 10;

/** What a change builds on. Only signed charters count, whatever PoPs say about them. */
export interface Base {
  /** The newest charter that a correct PoP would take. */
  readonly active: SignedCharter;
  /** Whether a PoP obeys a charter that `active` does not replace. Only a higher version then brings all together. */
  readonly isContested: boolean;
  /** `active`, and then other charters of the cluster, for the secrets of sites. */
  readonly known: readonly Charter[];
  /** The highest version that is taken. */
  readonly version: number;
  readonly standings: readonly Replied<CharterStanding>[];
}

export const keyStatusOf = (link: ClusterLink): KeyStatus => ({
  now: link.clock.now(),
  isRevoked: (key) => link.revocations.has(key),
});

/** Asks all PoPs for their charters. Throws if none can show one, or `CHARTER_TOO_NEW`. */
export async function findBase(link: ClusterLink, trust: Credentials): Promise<Base> {
  const answers = await link.callAll(STANDING_CALL, undefined);
  const standings = replied(answers);
  const groups = [...Map.groupBy(standings, ({ reply }) => reply.hash).values()];
  const fetched = await Promise.all(groups.map((group) => fetchCharters(link, trust, group)));
  const errors = fetched.filter((one) => one instanceof PresageError);
  const shown = fetched
    .flatMap((one) => (one instanceof PresageError ? [] : [one]))
    .sort(
      ({ signed: { terms: a } }, { signed: { terms: b } }) =>
        a.version - b.version || (a.hash < b.hash ? -1 : 1),
    );
  if (shown.length === 0) throw errors[0] ?? answers.find(({ pop }) => !pop.failure)?.error;
  const { signed: active, former } = shown.reduce((older, newer) =>
    newer.witnesses >= witnessesAmong(standings.length) ||
    !objectionTo(newer.signed, older.signed.charter, keyStatusOf(link))
      ? newer
      : older,
  );
  const { version } = active.terms;
  const isNear = (other: number) => other >= version && other <= version + CLAIM_MAX;
  const rivals = shown
    .map(({ signed }) => signed.charter)
    .filter((one) => one !== active.charter && isNear(one.version));
  return {
    active,
    isContested: rivals.length > 0,
    known: [active.charter, ...former, ...rivals],
    version: Math.max(version, ...standings.map(({ reply }) => reply.seen).filter(isNear)),
    standings,
  };
}

/** Fetches the charter that these PoPs say they obey, from the first one that can show it. */
async function fetchCharters(
  link: ClusterLink,
  { operatorKey, genesis }: Credentials,
  group: readonly Replied<CharterStanding>[],
) {
  let failure = new PresageError('CHANGE_BUSY', 'another charter has taken effect');
  for (const { pop, reply } of group) {
    try {
      const encoded = await link.call(pop, CHARTERS_CALL, undefined);
      const [signed, ...former] = encoded.map((one) => openCharter(one, operatorKey, genesis));
      if (signed?.terms.hash === reply.hash)
        return { signed, former: former.map(({ charter }) => charter), witnesses: group.length };
    } catch (error) {
      failure = coded(error);
      if (failure.code === 'CHARTER_TOO_NEW' && group.length > 1) throw failure;
    }
  }
  return failure;
}

/** Returns the histories of the PoPs whose release keeps one. */
export const historiesOf = async (link: ClusterLink): Promise<HistoryReport[]> =>
  replied(await link.callAll(HISTORY_CALL, undefined)).map(({ reply }) => reply);

/** Returns the revision to which `rollback` goes: `wanted`, or else the one before `active`. Throws `CONFIG_INVALID`. */
export function chooseRevision<R extends { readonly version: number }>(
  revisions: readonly R[],
  active: number,
  wanted: number | undefined,
): R {
  const chosen = revisions.find(({ version }) =>
    wanted === undefined ? version < active : version === wanted,
  );
  if (chosen) return chosen;
  throw new PresageError(
    'CONFIG_INVALID',
    `${wanted === undefined ? 'no earlier version' : `no version ${wanted}`} is on record`,
    {
      remedy: '`presage changes` lists the versions. For another one, apply its file.',
    },
  );
}

type Recorded = Pick<Revision, 'version' | 'previous' | 'differences'>;

/** Returns the question to ask before a `rollback` without a version, if the newest revision has itself undone one. */
export function repeatedRollback([last, undone, ...earlier]: readonly Recorded[]): string | undefined {
  const changes = ({ differences }: Recorded, isReversed: boolean) =>
    differences
      .map(({ where, key, from, to }) => JSON.stringify([where, key, isReversed ? [to, from] : [from, to]]))
      .sort()
      .join();
  if (!last || !undone || last.differences.length === 0 || changes(last, true) !== changes(undone, false))
    return undefined;
  const further = earlier[1] ? ` To go further back, run \`presage rollback ${earlier[1].version}\`.` : '';
  return `Version ${last.version} has undone version ${undone.version}.${further}\nRestore version ${undone.version}?`;
}

/** Fetches an earlier charter; see `chooseRevision`. PoPs that have joined since keep their regions. */
export async function recall(
  link: ClusterLink,
  { operatorKey, genesis }: Credentials,
  active: Charter,
  wanted: number | undefined,
): Promise<Charter> {
  const reports = await historiesOf(link);
  const { version, hash, witnesses } = chooseRevision(mergeHistories(reports), active.version, wanted);
  const hasPop = (region: string) => link.pops.some(({ certificate }) => certificate.region === region);
  for (const pop of link.pops) {
    const signed = await link
      .call(pop, RECALL_CALL, hash)
      .then((encoded) => openCharter(encoded, operatorKey, genesis))
      .catch(() => undefined);
    if (signed?.terms.hash !== hash || signed.terms.version !== version) continue;
    // One PoP must not get a charter of a stolen key signed again by calling it history.
    const objection =
      witnesses < Math.min(2, link.pops.length) && objectionTo(signed, active, keyStatusOf(link));
    const regions = [...new Set([...signed.charter.regions, ...active.regions.filter(hasPop)])];
    if (!objection) return { ...signed.charter, regions };
    throw new PresageError(
      'OPERATOR_REFUSED',
      `only one PoP knows version ${version}, and ${objection.message}`,
      { remedy: 'Apply its file instead.' },
    );
  }
  throw new PresageError('CONFIG_INVALID', `no PoP has version ${version} any more`, {
    remedy: 'Apply its file instead.',
  });
}
