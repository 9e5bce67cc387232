import type { CertificateState } from '../../../actors/services/certificates/renewer.ts';
import type { Fault, OrderReason } from '../../../protocol/certificates/schedule.ts';
import { ERRORS } from '../../../protocol/core/errors.ts';
import { type Problem, problem } from '../../../protocol/core/problems.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

const NEEDS: Record<OrderReason, string> = {
  missing: 'ordered',
  changed: 'replaced after a change of its names or authority',
  exposed: 'replaced although a former PoP may have its key',
  renewal: 'renewed',
};

function timeLeft(ms: number): string {
  if (ms <= 0) return 'has expired';
  if (ms < 2 * HOUR_MS) return `has ${Math.floor(ms / 60_000)} min left`;
  return ms < 2 * DAY_MS
    ? `has ${Math.floor(ms / HOUR_MS)} hours left`
    : `has ${Math.floor(ms / DAY_MS)} days left`;
}

const explained = (what: string, { detail }: Fault, pop?: string): string =>
  `${what} (${pop ? `at ${pop}, ` : ''}${detail})`;

const remedyOf = ({ code }: Fault): string => ERRORS[code][1];

/** Returns the problems of automatic certificates. */
export function* certificateProblems(states: readonly CertificateState[], now: number): Iterable<Problem> {
  for (const { site, held, due, fault, unrevoked } of states) {
    const certificate = `the certificate of site ${site}`;
    const left = held && timeLeft(held.notAfter - now);
    if (due && fault) {
      const state = left ? `${certificate} ${left} and` : certificate;
      const what = explained(`${state} could not be ${NEEDS[due.reason]}`, fault, fault.pop);
      yield problem('CERTIFICATE_ORDER_FAILED', what, remedyOf(fault), site);
    } else if (!held || held.notAfter <= now) {
      const remedy = `wait for the order, or run \`presage certificate renew ${site}\``;
      yield problem(
        'CERTIFICATE_AWAITED',
        `${certificate} ${left ?? 'has not been issued yet'}`,
        remedy,
        site,
      );
    }
    if (unrevoked) {
      const what = explained(`an exposed certificate of site ${site} could not be revoked`, unrevoked);
      yield problem('CERTIFICATE_UNREVOKED', what, remedyOf(unrevoked), site);
    }
  }
}
