import {
  CHARTERS_CALL,
  type CharterStanding,
  COMMIT_CALL,
  HOLD_CALL,
  INTERRUPT_CALL,
  PRELOAD_CALL,
  PREVIEW_CALL,
  REHEARSE_CALL,
  STANDING_CALL,
  TRY_CALL,
} from '../../protocol/admin/operator/change-calls.ts';
import type { Caller, OperatorHandler } from '../../protocol/admin/operator/handler.ts';
import type { Charter, Site } from '../../protocol/cluster/charter/charter.ts';
import { openCharter, openDraft, type SignedCharter } from '../../protocol/cluster/charter/document.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { Canary } from '../admin/canary/canary.ts';
import type { CharterHistory } from '../admin/canary/history.ts';
import { unreachableOrigins } from '../admin/canary/new-origins.ts';
import { OPERATOR_DOCUMENTS } from '../cluster/charter.ts';
import type { Identity } from '../cluster/identity.ts';
import type { OutgoingProxy } from '../platform/outgoing-proxy.ts';
import type { OnClose, Pop } from './pop.ts';

/** Longest wait for a charter with a new feature to take effect, and the interval between checks, real ms. */
const GATE_MS = 6_000;
const CHECK_MS = 50;
/** Keys of the stored charters that had secrets which a later one lacks, the newest first. */
const FORMER = ['former charter 1', 'former charter 2'] as const;

/** Prepares a PoP for `presage apply`, and in a cluster answers its calls. */
export function openChanges(
  operatorHandler: OperatorHandler,
  pop: Pop & { readonly charterHistory: CharterHistory; readonly proxy?: OutgoingProxy | undefined },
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
    unreachable: (before, after) => unreachableOrigins(before, after, pop.proxy),
  });
  charters.watch(() => canary.replaced());
  onClose('trials', () => canary.close());
  if (!membership) return canary;

  const { operatorKey, genesis } = membership;
  const formerCharters = keepFormerCharters(pop, world);
  /** Every draft must come through here before a request is sent under it, or it could give a secret away. */
  const admitDraft = (draft: Uint8Array, { delegation: signer }: Caller): Charter => {
    const charter = openDraft(draft);
    const objection = charters.objectionTo({ charter, signer });
    if (objection) throw objection;
    return charter;
  };
  operatorHandler.handle(STANDING_CALL, () => standingOf(pop));
  operatorHandler.handle(CHARTERS_CALL, async () => {
    const active = charters.signed();
    return active ? [active.encoded, ...(await formerCharters())] : [];
  });
  operatorHandler.handle(PREVIEW_CALL, (draft, caller) => canary.preview(admitDraft(draft, caller).sites));
  operatorHandler.handle(REHEARSE_CALL, ({ draft, fetches }, caller) =>
    pop.rehearse(admitDraft(draft, caller), fetches),
  );
  operatorHandler.handle(HOLD_CALL, (run) => canary.hold(run));
  operatorHandler.handle(PRELOAD_CALL, (run) => canary.release(run));
  operatorHandler.handle(INTERRUPT_CALL, () => canary.interrupt());
  operatorHandler.handle(TRY_CALL, ({ run, base, draft, durationMs }, caller) => {
    if (charters.terms().hash !== base)
      throw new PresageError('CHANGE_BUSY', 'another charter has taken effect');
    return canary.try(run, admitDraft(draft, caller).sites, durationMs);
  });
  operatorHandler.handle(COMMIT_CALL, async ({ run, charter, base }, { delegation }) => {
    const signed = openCharter(charter, operatorKey, genesis);
    const { version, hash } = signed.terms;
    const own = charters.terms();
    if (own.hash !== hash) {
      if (run !== null) canary.checkHold(run);
      if ((run !== null && version <= own.version) || (base !== undefined && base !== own.hash))
        throw new PresageError('CHANGE_BUSY', 'another charter has taken effect');
    }
    if (version > own.version) charters.consider(signed, !delegation);
    const deadline = clock.monotonic() + GATE_MS;
    while (charters.candidate()?.version === version && clock.monotonic() < deadline)
      await sleep(clock, CHECK_MS);
    const objection = charters.terms().version < version && charters.objectionTo(signed);
    if (objection) throw objection;
    if (delegation && charters.terms().hash === hash) pop.charterHistory.noteApplied(delegation.key, version);
    await Promise.all([charters.stored, pop.charterHistory.report()]);
    await served.saved;
    return standingOf(pop);
  });
  return canary;
}

function standingOf({ operator: { charters }, drains, network }: Pop): CharterStanding {
  return {
    ...charters.standing().charter,
    seen: charters.highestVersion,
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
