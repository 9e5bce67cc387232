import { HISTORY_CALL, RECALL_CALL } from '../../protocol/admin/operator/change-calls.ts';
import type { OperatorHandler } from '../../protocol/admin/operator/handler.ts';
import { draftOf, openDraft } from '../../protocol/cluster/charter/document.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { CharterHistory } from '../admin/canary/history.ts';
import type { Identity } from '../cluster/identity.ts';
import type { Pop } from './pop.ts';

/** Records each signed charter that takes effect, and answers the operator's questions about them. */
export function openHistory(
  operatorHandler: OperatorHandler,
  { operator: { charters }, store }: Pick<Pop, 'operator' | 'store'>,
  { own }: Identity,
  world: World,
): CharterHistory {
  const history = new CharterHistory(own.certificate.genesis, store.database, world);
  const record = () => {
    const signed = charters.signed();
    if (!signed) return;
    const { charter, encoded: document, terms, signer } = signed;
    history.record(
      {
        charter,
        document,
        hash: terms.hash,
        signer: signer?.name ?? 'operator.key',
        key: signer?.key ?? null,
      },
      (earlier) => openDraft(draftOf(earlier)),
    );
  };
  record();
  charters.watch(record);
  operatorHandler.handle(HISTORY_CALL, (_, { delegation }) => history.report(delegation?.key));
  operatorHandler.handle(RECALL_CALL, async (hash) => (await history.documentOf(hash)) ?? new Uint8Array());
  return history;
}
