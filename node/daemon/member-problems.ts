import { expiresByDefault, warningLeadMs } from '../../protocol/cluster/membership/certificate.ts';
import type { Clock } from '../../protocol/core/ports/clock.ts';
import { type Problem, problem } from '../../protocol/core/problems.ts';
import type { Identity } from '../cluster/identity.ts';
import type { Pop } from './pop.ts';

type Parts = Pick<Pop, 'census' | 'nameOf' | 'operator'> & {
  readonly clock: Clock;
  readonly identity: Identity;
};

const RENEW = 'run `presage keys renew --all` where the operator key is';

/** Yields the problems with the certificates and keys of the PoPs. */
export function* memberProblems({ census, clock, identity, nameOf, operator }: Parts): Iterable<Problem> {
  if (!identity.membership) return;
  const { certificate } = operator.certificate.current;
  const remainingMs = certificate.expiry - clock.now();
  const day = new Date(certificate.expiry).toISOString().slice(0, 10);
  if (remainingMs <= 0) yield problem('POP_CERTIFICATE_EXPIRES', 'the PoP certificate has expired', RENEW);
  else if (remainingMs < warningLeadMs(certificate))
    yield problem('POP_CERTIFICATE_EXPIRES', `the PoP certificate expires on ${day}`, RENEW);
  else if (expiresByDefault(certificate))
    yield problem(
      'POP_CERTIFICATE_LIMITED',
      `the PoP certificate is from an earlier release, and expires on ${day}`,
      'run `presage apply` once where the operator key is, which extends it until it is revoked',
    );
  if (operator.certificate.needsRestart)
    yield problem(
      'RESTART_NEEDED',
      'the renewed certificate changes more than the dates',
      'restart this PoP',
    );
  for (const pop of census.others().filter((one) => census.hasExpired(one))) {
    const name = nameOf(pop) ?? pop;
    yield problem(
      'PEER_EXPIRED',
      `the certificate of ${name} has expired, so it receives no purges`,
      `${RENEW}, or \`presage keys retire ${name}\` if the machine is gone`,
      name,
    );
  }
  for (const pop of census.clones()) {
    const name = nameOf(pop) ?? pop;
    yield problem(
      'POP_CLONED',
      `several machines run with the key of ${name}, so no purge is complete`,
      `stop Presage on all but one, and give each its own key; if one is unreachable, run \`presage keys replace ${name}\``,
      name,
    );
  }
}
