import { NO_CHARTER } from '../../../protocol/cluster/charter/terms.ts';
import { type Certificate, issueCertificate } from '../../../protocol/cluster/membership/certificate.ts';
import { rawPublicKey } from '../../../protocol/cluster/membership/pop-key.ts';
import { issueRevocations } from '../../../protocol/cluster/membership/revocation.ts';
import {
  type ClusterTrust,
  encodeOperation,
  leaveStatement,
} from '../../../protocol/consensus/decision/roster.ts';
import { type DecidedState, genesisState } from '../../../protocol/consensus/decision/state.ts';
import type { PopId, RegionId } from '../../../protocol/core/ids.ts';
import { keyOf, REGIONS } from '../../property/consensus/decision/cluster.ts';
import { GENESIS, signatureOf } from './pop.ts';

const operator = keyOf('operator of the simulation');
const HOUR_MS = 3_600_000;

/** The operator's signatures are real. PoPs use a cheaper fake. */
export const TRUST: ClusterTrust = {
  genesis: GENESIS,
  operatorKey: rawPublicKey(operator),
  verify: (pop, message, signature) => Buffer.compare(signatureOf(pop, message), signature) === 0,
};

interface Certified {
  readonly certificate: Certificate;
  readonly signed: Uint8Array;
}
const issued = new Map<PopId, Certified>();

function certified(pop: PopId): Certified {
  const known = issued.get(pop);
  if (known) return known;
  const certificate: Certificate = {
    genesis: GENESIS,
    pop,
    name: pop.toLowerCase(),
    region: REGIONS[pop.charCodeAt(9) % 4] as RegionId,
    addressesV4: [],
    addressesV6: [],
    ports: { http: 0, https: 0, dns: 0 },
    storageCeilingMiB: 0,
    fillCeilingKiBps: 0,
    notBefore: 0,
    expiry: 2 ** 45,
  };
  const one = { certificate, signed: issueCertificate(certificate, operator) };
  issued.set(pop, one);
  return one;
}

/** Returns the genesis state. A PoP is evicted after `missesAllowed` heights without its proposal. */
export function genesisOf(founders: readonly PopId[], missesAllowed: number): DecidedState {
  return genesisState(GENESIS, founders.map(certified), {
    ...NO_CHARTER,
    epochMs: Math.max(1, Math.floor(HOUR_MS / missesAllowed)),
  });
}

/** Encodes the join request of a PoP. */
export const admission = (pop: PopId): Uint8Array =>
  encodeOperation({ kind: 'join', certificate: certified(pop).signed });

export function leaveRequest(pop: PopId): Uint8Array {
  const to = 1_000_000;
  const signature = signatureOf(pop, leaveStatement(GENESIS, 0, to));
  return encodeOperation({ kind: 'leave', pop, from: 0, to, signature });
}

/** Encodes the operation by which the operator revokes a PoP. */
export function revocation(pop: PopId): Uint8Array {
  const revoked = [{ pop, at: 0, reason: 'simulated' }];
  const revocations = issueRevocations({ genesis: GENESIS, version: 1, revoked }, operator);
  return encodeOperation({ kind: 'ban', revocations });
}
