import { createHash, createPrivateKey, type KeyObject, sign } from 'node:crypto';
import { type Certificate, issueCertificate } from '../../../../protocol/cluster/membership/certificate.ts';
import { type Genesis, genesisOf } from '../../../../protocol/cluster/membership/genesis.ts';
import { popIdOf, rawPublicKey, verifyByPop } from '../../../../protocol/cluster/membership/pop-key.ts';
import type {
  ForecastProposal,
  ProposedRegion,
  ProposedResource,
} from '../../../../protocol/consensus/decision/proposal.ts';
import type { ClusterTrust } from '../../../../protocol/consensus/decision/roster.ts';
import { type DecidedState, genesisState } from '../../../../protocol/consensus/decision/state.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../../protocol/core/ids.ts';
import type { Random } from '../../../../protocol/core/ports/random.ts';

/** ASN.1 of a PKCS #8 Ed25519 private key up to its 32 bytes (RFC 8410). */
const PKCS8 = Buffer.from('302e020100300506032b657004220420', 'hex');
const sha = (text: string) => createHash('sha256').update(text).digest();

/** Derives a key from a name, so that every process gets the same one. */
export const keyOf = (name: string): KeyObject =>
  createPrivateKey({ key: Buffer.concat([PKCS8, sha(name)]), format: 'der', type: 'pkcs8' });

export const operator = keyOf('operator');
export const genesis: Genesis = genesisOf({
  operatorKey: rawPublicKey(operator),
  name: 'decision',
  generation: 1,
});
export const trust: ClusterTrust = {
  genesis,
  operatorKey: rawPublicKey(operator),
  verify: verifyByPop,
};
export const REGIONS = ['east', 'north', 'south', 'west'] as RegionId[];
export const SITES = ['shop', 'video'] as SiteId[];
export const DAY = 86_400_000;
export const START = 1_700_000_000_000;
/** Length of a demand window, ms. */
export const WINDOW = 30_000;

export interface Founder {
  readonly key: KeyObject;
  readonly pop: PopId;
  readonly certificate: Certificate;
  readonly signed: Uint8Array;
}

export function founder(number: number, change: Partial<Certificate> = {}): Founder {
  const key = keyOf(`pop ${number}`);
  const pop = popIdOf(key);
  const certificate: Certificate = {
    genesis,
    pop,
    name: `pop-${number}`,
    region: REGIONS[number % REGIONS.length]!,
    addressesV4: [],
    addressesV6: [],
    ports: { http: 0, https: 0, dns: 0 },
    storageCeilingMiB: 0,
    fillCeilingKiBps: 0,
    notBefore: START - DAY,
    expiry: START + 365 * DAY,
    ...change,
  };
  return { key, pop, certificate, signed: issueCertificate(certificate, operator) };
}

/** Founders in slot order. */
export const foundersOf = (size: number): Founder[] =>
  Array.from({ length: size }, (_, i) => founder(i)).sort((a, b) => (a.pop < b.pop ? -1 : 1));

export const genesisStateOf = (size: number): DecidedState => genesisState(genesis, foundersOf(size));

export const signed = (key: KeyObject, message: Uint8Array): Uint8Array =>
  new Uint8Array(sign(null, message, key));

export const key16 = (number: number): Key16 => sha(`key ${number}`).toString('hex').slice(0, 32) as Key16;

/** Creates the forecast for one region, in thousandths of a request. */
export const requests = (region: RegionId, change: Partial<ProposedRegion> = {}): ProposedRegion => ({
  region,
  next: 1000,
  mean: 20_000,
  observed: 1000,
  ...change,
});

export const resource = (
  number: number,
  regions: readonly ProposedRegion[],
  change: Partial<ProposedResource> = {},
): ProposedResource => ({ key16: key16(number), site: SITES[0]!, sizeClass: 120, regions, ...change });

export const proposal = (change: Partial<ForecastProposal> = {}): ForecastProposal => ({
  rulesMin: 1,
  rulesMax: 1,
  at: START,
  window: START,
  windowMs: WINDOW,
  cap: { storageBudgetMiB: 10_000, fillKiBps: 10_000, load: 2, state: 'up' },
  operations: [],
  ...change,
  resources: [...(change.resources ?? [])].sort((a, b) => (a.key16 < b.key16 ? -1 : 1)),
});

/** Generates an honest proposal: about nine in ten of the keys, with random counts. */
export function randomProposal(random: Random, height: number, keys = 30): ForecastProposal {
  const upTo = (max: number) => random.uint32() % (max + 1);
  const resources: ProposedResource[] = [];
  for (let number = 0; number < keys; number += 1) {
    if (upTo(9) === 0) continue;
    const regions = REGIONS.filter(() => upTo(3) > 0).map((region) =>
      requests(region, {
        next: upTo(number * 100),
        mean: upTo(number * 1000),
        observed: upTo(number * 100),
      }),
    );
    const sizeClass = ((number * 3) % 300) + upTo(1);
    resources.push(resource(number, regions, { site: SITES[number % 2]!, sizeClass }));
  }
  return proposal({
    at: START + height * 30_000 + upTo(1000),
    window: START + height * WINDOW,
    resources,
  });
}
