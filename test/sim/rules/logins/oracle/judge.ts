import { Exceptions } from '../../../exceptions.ts';
import type { Recording } from '../record.ts';
import { caseOf, type Violation } from './case.ts';
import { difference } from './differences.ts';
import { effect } from './effects.ts';
import { corruption, failure, stampede } from './failures.ts';
import { leaksToPops, leakToClient } from './leaks.ts';

/** Returns the first violation of each kind for each page. */
export function judge(recording: Recording, exceptions = new Exceptions()): Violation[] {
  const ofClients = recording.exchanges.flatMap((exchange) => {
    const one = caseOf(recording, exchange, exceptions);
    const what =
      leakToClient(one) ?? corruption(one) ?? failure(one) ?? effect(one) ?? difference(one) ?? stampede(one);
    return what ? [{ what, page: exchange.page, where: exchange.id }] : [];
  });
  const groups = Map.groupBy([...ofClients, ...leaksToPops(recording)], ({ what, page }) => what + page.path);
  return [...groups.values()].flatMap((group) => group.slice(0, 1));
}
