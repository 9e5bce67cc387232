import type { CertificateState } from '../../actors/certificates/keeper.ts';
import type { Fault, Reason } from '../../protocol/certificates/schedule.ts';
import { ERRORS } from '../../protocol/errors.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

const NEEDS: Record<Reason, string> = {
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

/** `doctor` and the dashboard split a problem at its colon. */
const explained = (problem: string, { code, detail }: Fault, pop?: string): string =>
  `${problem} (${pop ? `at ${pop}, ` : ''}${detail.replace(/ ?:+ /g, ', ')}): ${ERRORS[code][1].replaceAll(': ', ', ')}`;

/** Returns the problems of automatic certificates for `status`, each as "problem: remedy". */
export function* certificateProblems(states: readonly CertificateState[], now: number): Iterable<string> {
  for (const { site, held, due, fault, unrevoked } of states) {
    const certificate = `the certificate of site ${site}`;
    const left = held && timeLeft(held.notAfter - now);
    if (due && fault) {
      const state = left ? `${certificate} ${left} and` : certificate;
      yield explained(`${state} could not be ${NEEDS[due.reason]}`, fault, fault.pop);
    } else if (!held || held.notAfter <= now) {
      yield `${certificate} ${left ?? 'has not been issued yet'}: wait for the order, or run \`presage certificate renew ${site}\``;
    }
    if (unrevoked) yield explained(`an exposed certificate of site ${site} could not be revoked`, unrevoked);
  }
}
