import { generateKeyPairSync } from 'node:crypto';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { encodeCharter, openCharter } from '../../../../protocol/cluster/charter/document.ts';
import { admission } from '../../../../protocol/cluster/membership/admission.ts';
import { issueCertificate, verifyCertificate } from '../../../../protocol/cluster/membership/certificate.ts';
import { issueFounders, verifyFounders } from '../../../../protocol/cluster/membership/founders.ts';
import { genesisOf } from '../../../../protocol/cluster/membership/genesis.ts';
import { signPeerRecord, verifyPeerRecord } from '../../../../protocol/cluster/membership/peer-record.ts';
import { popIdOf, rawPublicKey } from '../../../../protocol/cluster/membership/pop-key.ts';
import { issueRevocations, verifyRevocations } from '../../../../protocol/cluster/membership/revocation.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { RegionId } from '../../../../protocol/core/ids.ts';

const operator = generateKeyPairSync('ed25519').privateKey;
const operatorKey = rawPublicKey(operator);
const genesis = genesisOf({ operatorKey, name: 'test', generation: 1 });
const popKey = generateKeyPairSync('ed25519').privateKey;
const NOW = 1_800_000_000_000;
const certificate = issueCertificate(
  {
    genesis,
    pop: popIdOf(popKey),
    name: 'fra1',
    region: 'eu' as RegionId,
    addressesV4: ['192.0.2.1'],
    addressesV6: [],
    ports: { http: 80, https: 0, dns: 53 },
    storageCeilingMiB: 0,
    fillCeilingKiBps: 0,
    notBefore: NOW,
    expiry: NOW + 1_000_000,
  },
  operator,
);
const charter = encodeCharter(
  {
    version: 1,
    cluster: 'test',
    epochMs: 30_000,
    horizonMs: 3_600_000,
    committee: 13,
    regions: ['eu' as RegionId],
    distances: { eu: { us: 1 } },
    networks: [],
    countries: {},
    defaultRegion: 'eu' as RegionId,
    sites: [],
  },
  genesis,
  operator,
);
const documents: [string, Uint8Array, (bytes: Uint8Array) => unknown][] = [
  ['certificate', certificate, (bytes) => verifyCertificate(bytes, operatorKey, genesis, NOW)],
  ['charter', charter, (bytes) => openCharter(bytes, operatorKey, genesis)],
  [
    'list of founders',
    issueFounders([certificate], genesis, operator),
    (bytes) => verifyFounders(bytes, operatorKey, genesis),
  ],
  [
    'peer record',
    signPeerRecord(
      certificate,
      1,
      {
        addresses: ['/ip4/192.0.2.1/tcp/1'],
        version: '1.2.3',
        transfer: { fingerprint: 'ab'.repeat(32), addresses: ['/ip4/192.0.2.1/tcp/2'] },
      },
      popKey,
    ),
    (bytes) => verifyPeerRecord(bytes, operatorKey, genesis),
  ],
  [
    'revocations',
    issueRevocations(
      { genesis, version: 1, revoked: [{ pop: popIdOf(popKey), at: 1, reason: '' }] },
      operator,
    ),
    (bytes) => verifyRevocations(bytes, operatorKey, genesis),
  ],
];

/** Whether `act` throws a coded error. Rethrows unexpected errors. */
function refused(act: () => unknown): boolean {
  try {
    act();
    return false;
  } catch (error) {
    if (!(error instanceof PresageError) || error.code === 'INTERNAL') throw error;
    return true;
  }
}

describe.each(documents)('Verification of a signed document: %s', (_name, genuine, check) => {
  it('accepts the original', () => {
    expect(refused(() => check(genuine))).toBe(false);
  });
  it('rejects a change of any single byte', () => {
    fc.assert(
      fc.property(fc.nat(genuine.length - 1), fc.integer({ min: 1, max: 255 }), (at, by) => {
        const forged = new Uint8Array(genuine);
        forged[at] = forged[at]! ^ by;
        expect(refused(() => check(forged))).toBe(true);
      }),
      { numRuns: 300 },
    );
  });
  it('rejects truncated, extended and random data', () => {
    fc.assert(
      fc.property(
        fc.nat(genuine.length - 1),
        fc.uint8Array({ minLength: 1, maxLength: 400 }),
        (length, tail) => {
          expect(refused(() => check(genuine.subarray(0, length)))).toBe(true);
          expect(refused(() => check(Buffer.concat([genuine, tail])))).toBe(true);
          expect(refused(() => check(tail))).toBe(true);
        },
      ),
    );
  });
});

describe('admission', () => {
  it('rejects random frames with a coded error', () => {
    fc.assert(
      fc.property(fc.array(fc.uint8Array({ maxLength: 100 }), { minLength: 1, maxLength: 4 }), (frames) => {
        const machine = admission(
          'listener',
          certificate,
          (bytes) => verifyCertificate(bytes, operatorKey, genesis, NOW),
          () => ({ release: '1.0.0', protocols: [], features: [] }),
        );
        for (const frame of frames) {
          let step: ReturnType<typeof machine.receive> | undefined;
          expect(
            refused(() => {
              step = machine.receive(frame);
            }),
          ).toBe(true);
          expect(step).toBeUndefined();
        }
      }),
    );
  });
});
