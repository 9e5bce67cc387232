import type { Exceptions } from '../../../exceptions.ts';
import { EXCHANGE_ID } from '../../history.ts';
import { representationOf } from '../application.ts';
import { grouped, ofPage } from '../groups.ts';
import type { Page, Step } from '../plot.ts';
import type { Arrival, Exchange, Recording, Representation } from '../record.ts';
import { writesOf } from '../state.ts';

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
  readonly exceptions: Exceptions;
  readonly steps: readonly Step[];
  readonly others: readonly Exchange[];
  readonly arrivals: readonly Arrival[];
  /** The requests that the origin has got for this very client request. */
  readonly own: readonly Arrival[];
  /** The same, with those that have arrived after its end. */
  readonly caused: readonly Arrival[];
  /** What a healthy origin would have sent to this client, at any time during the exchange. */
  readonly direct: readonly Representation[];
}

const ofExchange = grouped(({ request }: Arrival) => request.headers[EXCHANGE_ID]);
const ofType = grouped(({ type }: Step) => type);

export function caseOf(recording: Recording, exchange: Exchange, exceptions: Exceptions): Case {
  const { id, page, request, startedAt, endedAt } = exchange;
  const { plot, exchanges } = recording;
  const steps = ofPage(plot.steps, page).filter((step) => step.at <= endedAt);
  const arrivals = ofPage(recording.arrivals, page).filter((one) => one.at <= endedAt);
  const caused = ofExchange(recording.arrivals, id);
  const changes = [...steps.filter(({ type }) => type !== 'visit'), ...writesOf(recording, page)]
    .map(({ at }) => at)
    .filter((at) => startedAt < at && at <= endedAt);
  return {
    ...exchange,
    recording,
    exceptions,
    steps,
    others: ofPage(exchanges, page).filter((one) => one !== exchange && one.startedAt <= endedAt),
    arrivals,
    own: caused.filter(({ at }) => at <= endedAt),
    caused,
    direct: [startedAt, ...changes, endedAt].map((at) => representationOf(recording, page, request, at)),
  };
}

/** Returns the PoPs that have died by the end of the exchange. */
export const deathsOf = ({ recording, endedAt }: Case): number[] =>
  ofType(recording.plot.steps, 'kill').flatMap((step) =>
    step.type === 'kill' && step.at <= endedAt + SLACK_MS ? [step.pop] : [],
  );

/** Whether the client has left, or has lost its own PoP. */
export const isAbandoned = (one: Case): boolean =>
  one.visit.leavesMs !== undefined || deathsOf(one).includes(one.visit.person.pop);

/** Whether the origin has refused the client's PoP, or has failed all requests for the page at some time of the exchange. */
export const wouldFailDirectly = ({ recording, visit, steps, startedAt }: Case): boolean =>
  recording.plot.refusedPop === visit.person.pop ||
  steps.some((step) => step.type === 'outage' && startedAt < step.at + step.ms);
