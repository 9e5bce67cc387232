import { EXCHANGE_ID } from '../../history.ts';
import { representationOf } from '../application.ts';
import type { Page, Step } from '../plot.ts';
import type { Arrival, Exchange, Recording, Representation } from '../record.ts';

/** Time for which a message may be under way, and by which Date and Age may be rounded, ms. */
export const SLACK_MS = 2_000;

export interface Violation {
  /** Has no ids or times, so that equal faults can be counted, and a shorter plot can be tested for the same one. */
  readonly what: string;
  readonly page: Page;
  /** The request or the mark. */
  readonly where: string;
}

/** One exchange, with the part of the recording that concerns its page, up to its end. */
export interface Case extends Exchange {
  readonly recording: Recording;
  readonly steps: readonly Step[];
  readonly others: readonly Exchange[];
  readonly arrivals: readonly Arrival[];
  /** The requests that the origin has got for this very client request. */
  readonly own: readonly Arrival[];
  /** What a healthy origin would have sent to this client, at any time during the exchange. */
  readonly direct: readonly Representation[];
}

export function caseOf(recording: Recording, exchange: Exchange): Case {
  const { id, page, request, startedAt, endedAt } = exchange;
  const { plot, exchanges } = recording;
  const steps = plot.steps.filter((step) => step.page === page && step.at <= endedAt);
  const arrivals = recording.arrivals.filter((one) => one.page === page && one.at <= endedAt);
  const changes = steps.filter(({ type, at }) => type !== 'visit' && at > startedAt).map(({ at }) => at);
  return {
    ...exchange,
    recording,
    steps,
    others: exchanges.filter((one) => one.page === page && one !== exchange && one.startedAt <= endedAt),
    arrivals,
    own: arrivals.filter((one) => one.request.headers[EXCHANGE_ID] === id),
    direct: [startedAt, ...changes, endedAt].map((at) => representationOf(plot, page, request, at)),
  };
}

/** Whether the origin has refused the client's PoP, or has failed all requests for the page at some time of the exchange. */
export const wouldFailDirectly = ({ recording, visit, steps, startedAt }: Case): boolean =>
  recording.plot.refusedPop === visit.person.pop ||
  steps.some((step) => step.type === 'outage' && startedAt < step.at + step.ms);
