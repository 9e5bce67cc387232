import type { Exceptions } from '../../exceptions.ts';
import type { Arrival, Exchange, Headers, History, Request } from '../history.ts';
import { RULED_HOST, TWISTED_SITES } from '../settings.ts';
import { Evidence, type Finding, type Rule } from './evidence.ts';
import { once } from './once.ts';
import { own } from './own.ts';
import { reached } from './reached.ts';
import { reference } from './reference.ts';
import { onceUnderRules, ownUnderRules, unchangedUnderRules } from './ruled.ts';
import { trial } from './trial.ts';
import { unchanged } from './unchanged.ts';
import { whole } from './whole.ts';

const RULES: Readonly<Record<string, Rule>> = {
  Reference: reference,
  Once: once,
  Own: own,
  Unchanged: unchanged,
  Whole: whole,
  Reached: reached,
  'Own, in a trial': trial,
};
/** Own also demands that each client gets a response. */
const RULES_UNDER_RULES: typeof RULES = {
  Once: onceUnderRules,
  Own: ownUnderRules,
  Unchanged: unchangedUnderRules,
  Whole: whole,
};
/** For these sites, the oracle knows nothing of how Presage may change requests. */
const RULES_UNDER_TWISTS: typeof RULES = { Reference: reference, Whole: whole, Reached: reached };
/** Maximum number of origin requests that are shown for a violation. */
const SHOWN_MAX = 5;

export interface Violation {
  readonly rule: string;
  /** The kind of resource. */
  readonly kind: string;
  readonly what: string;
  /** Number of times that it happened. */
  readonly count: number;
  /** The messages of the first time, one per line. */
  readonly messages: readonly string[];
}

/** Applies all rules to a run. */
export function judge(history: History, exceptions: Exceptions): Violation[] {
  const rulesOf = ({ request: { host } }: Exchange | Arrival) =>
    host === RULED_HOST
      ? RULES_UNDER_RULES
      : TWISTED_SITES.some(({ hosts }) => hosts[0] === host)
        ? RULES_UNDER_TWISTS
        : RULES;
  return [RULES, RULES_UNDER_RULES, RULES_UNDER_TWISTS].flatMap((rules) => {
    const isIn = (one: Exchange | Arrival) => rulesOf(one) === rules;
    const part = {
      ...history,
      exchanges: history.exchanges.filter(isIn),
      arrivals: history.arrivals.filter(isIn),
    };
    return violationsOf(rules, new Evidence(part, exceptions));
  });
}

function violationsOf(rules: typeof RULES, evidence: Evidence): Violation[] {
  return Object.entries(rules).flatMap(([rule, check]) => {
    const alike = Map.groupBy(check(evidence), (finding) => `${kindOf(finding)} ${finding.what}`);
    return [...alike.values()].map((findings) => {
      const first = findings[0]!;
      return {
        rule,
        kind: kindOf(first),
        what: first.what,
        count: findings.length,
        messages: messagesOf(first, evidence),
      };
    });
  });
}

const kindOf = ({ exchange, arrival }: Finding): string => (exchange ?? arrival)?.resource?.kind ?? 'unknown';

function messagesOf({ exchange, arrival }: Finding, evidence: Evidence): string[] {
  if (!exchange) {
    const all = evidence.arrivalsFor(arrival?.resource);
    return all
      .slice(0, all.indexOf(arrival!) + 1)
      .slice(-SHOWN_MAX)
      .flatMap(arrivalLines);
  }
  const source = evidence.sourceOf(exchange);
  const related = evidence
    .arrivalsFor(exchange.resource)
    .filter(
      (one) =>
        one === source ||
        evidence.causeOf(one) === exchange ||
        (one.at >= exchange.startedAt && one.at <= exchange.endedAt),
    );
  return [...exchangeLines(exchange), ...related.slice(0, SHOWN_MAX).flatMap(arrivalLines)];
}

function exchangeLines({
  id,
  startedAt,
  endedAt,
  address,
  pop,
  request,
  forged,
  received,
}: Exchange): string[] {
  const response = received && { ...received, headers: Object.fromEntries(received.headers) };
  return [
    `${timeOf(startedAt)} ${id}: ${address} to PoP ${pop}: ${requestText({ ...request, headers: { ...request.headers, ...forged } })}`,
    `${timeOf(endedAt)}   ${response ? responseText(response) : 'no response'}`,
  ];
}

const arrivalLines = ({ id, at, answeredAt, pop, shield, request, response }: Arrival): string[] => [
  `${timeOf(at)} ${id}: PoP ${pop}${shield === undefined ? '' : ` through PoP ${shield}`} to the origin: ${requestText(request)}`,
  `${timeOf(answeredAt)}   ${response ? responseText(response) : 'connection reset'}`,
];

const timeOf = (ms: number): string => `${(ms / 1000).toFixed(3)} s`;

const requestText = ({ method, host, target, headers, body }: Request): string =>
  `${method} ${host}${target} ${fieldsText(headers)} ${body}`.trimEnd();

function responseText({ status, headers, body }: { status: number; headers: Headers; body: Buffer }): string {
  const text = body.toString('latin1', 0, 100);
  return `${status} ${fieldsText(headers)} ${/^[ -~]*$/.test(text) ? text : `${body.length} bytes`}`;
}

const fieldsText = (headers: Headers): string =>
  `{${Object.entries(headers)
    .map(([name, value]) => `${name}: ${value}`)
    .join(' | ')}}`;
