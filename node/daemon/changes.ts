import {
  CHARTERS_CALL,
  type CharterStanding,
  COMMIT_CALL,
  HOLD_CALL,
  PRELOAD_CALL,
  PREVIEW_CALL,
  STANDING_CALL,
  TRY_CALL,
} from '../../protocol/admin/operator/change-calls.ts';
import type { OperatorHandler } from '../../protocol/admin/operator/handler.ts';
import type { Site } from '../../protocol/cluster/charter/charter.ts';
import { openCharter, openDraft, type SignedCharter } from '../../protocol/cluster/charter/document.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { Canary } from '../admin/canary/canary.ts';
import { unreachableOrigins } from '../admin/canary/new-origins.ts';
import { OPERATOR_DOCUMENTS } from '../cluster/charter.ts';
import type { Identity } from '../cluster/identity.ts';
import type { OnClose, Pop } from './pop.ts';

/** Longest wait for a charter with a new feature to take effect, and the interval between checks, real ms. */
const GATE_MS = 6_000;
const CHECK_MS = 50;
/** Maximum rise of the version by a charter key, which could otherwise use up all versions. */
const VERSION_STEP_MAX = 1_000;
/** Keys of the stored charters that had secrets which a later one lacks, the newest first. */
const FORMER = ['former charter 1', 'former charter 2'] as const;

/** Prepares a PoP for `presage apply`, and in a cluster answers its calls. */
export function openChanges(
  operatorHandler: OperatorHandler,
  pop: Pop,
  { membership }: Identity,
  world: World,
  onClose: OnClose,
): Canary {
  const { clock, log } = world;
  const { edge, operator, served } = pop;
  const { charters } = operator;
  const canary = new Canary({
    clock,
    log,
    responses: edge.responses,
    sample: edge.sample,
    standing: () => charters.current().sites,
    serve: (sites) => served.try(sites),
    waitingFor: (ms) => edge.waitingSince(clock.monotonic() - ms),
    unreachable: unreachableOrigins,
  });
  charters.watch(() => canary.replaced());
  onClose('trials', () => canary.close());
  if (!membership) return canary;

  const { operatorKey, genesis } = membership;
  const formerCharters = keepFormerCharters(pop, world);
  operatorHandler.handle(STANDING_CALL, () => standingOf(pop));
  operatorHandler.handle(CHARTERS_CALL, async () => {
    const active = charters.signed();
    return active ? [active.encoded, ...(await formerCharters())] : [];
  });
  operatorHandler.handle(PREVIEW_CALL, (draft) => canary.preview(openDraft(draft).sites));
  operatorHandler.handle(HOLD_CALL, (run) => canary.hold(run));
  operatorHandler.handle(PRELOAD_CALL, (run) => canary.release(run));
  operatorHandler.handle(TRY_CALL, ({ run, base, draft, durationMs }) => {
    if (charters.terms().hash !== base)
      throw new PresageError('CHANGE_BUSY', 'another charter has taken effect');
    return canary.try(run, openDraft(draft).sites, durationMs);
  });
  operatorHandler.handle(COMMIT_CALL, async ({ run, charter }) => {
    const signed = openCharter(charter, operatorKey, genesis);
    const { version, hash } = signed.terms;
    const { version: own, seen } = standingOf(pop);
    if (signed.signer && version > seen + VERSION_STEP_MAX)
      throw new PresageError(
        'OPERATOR_REFUSED',
        `a charter key cannot raise the version from ${own} to ${version}`,
      );
    if (run !== null && charters.terms().hash !== hash) {
      canary.checkHold(run);
      if (version <= own) throw new PresageError('CHANGE_BUSY', 'another charter has taken effect');
    }
    if (version > own) charters.consider(signed);
    const deadline = clock.monotonic() + GATE_MS;
    while (charters.candidate()?.version === version && clock.monotonic() < deadline)
      await sleep(clock, CHECK_MS);
    await served.purged;
    return standingOf(pop);
  });
  return canary;
}

function standingOf({ operator: { charters }, drains, network }: Pop): CharterStanding {
  const { charter, charterSeen } = charters.standing();
  return {
    ...charter,
    seen: Math.max(charterSeen, charters.candidate()?.version ?? 0, charters.missingVersion() ?? 0),
    needsRestart: charters.needsRestart,
    drained: (network?.known() ?? []).filter((pop) => drains.of(pop) !== undefined),
  };
}

const secretsOf = (sites: readonly Site[]): Set<string> =>
  new Set(sites.flatMap(({ id, accessKeys = [] }) => [id, ...accessKeys.map((key) => `${id} ${key.id}`)]));

/** Stores the charters from which a charter key can restore a removed site or access key. Returns their reader. */
function keepFormerCharters(
  { operator: { charters }, store }: Pop,
  { log }: World,
): () => Promise<Uint8Array[]> {
  const table = store.database.table(OPERATOR_DOCUMENTS);
  const read = async () =>
    (await Promise.all(FORMER.map((key) => table.get(key)))).flatMap((one) => one ?? []);
  const keep = async ({ encoded }: SignedCharter) => {
    const [newest] = await read();
    if (newest) await table.put(FORMER[1], newest);
    await table.put(FORMER[0], encoded);
  };
  let previous = charters.signed();
  charters.watch(({ sites }) => {
    const kept = secretsOf(sites);
    if (previous && [...secretsOf(previous.charter.sites)].some((one) => !kept.has(one)))
      keep(previous).catch((error: unknown) =>
        log.warn('the previous charter could not be stored', { error }),
      );
    previous = charters.signed();
  });
  return read;
}
