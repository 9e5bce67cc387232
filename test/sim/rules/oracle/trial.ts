import { TRIED_HOST } from '../settings.ts';
import type { Rule } from './evidence.ts';

/** A trial does not call a lifetime `safe` if that would have given one of its clients the page of another. */
export const trial: Rule = function* (evidence) {
  if (!evidence.history.verdicts.includes('safe')) return;
  for (const exchange of evidence.history.exchanges) {
    if (exchange.request.host !== TRIED_HOST) continue;
    // Under `verify`, a PoP does not serve a response on the word of one peer.
    const isShared = (pop: number) => pop === exchange.pop || evidence.history.settings.verify === 'none';
    const first = evidence
      .exchangesFor(exchange.resource)
      .find(({ pop, received }) => isShared(pop) && received?.status === 200);
    if (first && first.endedAt < exchange.startedAt && !exchange.received?.body.equals(first.received!.body))
      yield { what: `a rule is called safe that would replace a ${exchange.received?.status}`, exchange };
  }
};
