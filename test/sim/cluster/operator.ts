import { createHash } from 'node:crypto';
import type { Charter, Site } from '../../../protocol/cluster/charter/charter.ts';
import { encodeCharter, openCharter } from '../../../protocol/cluster/charter/document.ts';
import {
  type Certificate,
  issueCertificate,
  NEVER_MS,
} from '../../../protocol/cluster/membership/certificate.ts';
import { FOUNDERS_MAX, type Founder, issueFounders } from '../../../protocol/cluster/membership/founders.ts';
import { type Cluster, genesisOf } from '../../../protocol/cluster/membership/genesis.ts';
import { popIdOf, rawPublicKey } from '../../../protocol/cluster/membership/pop-key.ts';
import { issueRevocations, verifyRevocations } from '../../../protocol/cluster/membership/revocation.ts';
import {
  type Key16,
  key16Of,
  type PopId,
  type RegionId,
  type ResourceKey,
  type SiteId,
} from '../../../protocol/core/ids.ts';
import { keyOf } from '../../property/consensus/decision/cluster.ts';
import type { Credentials } from '../world/pop.ts';

export const OPERATOR_KEY = keyOf('operator of the simulated cluster');
const operatorKey = rawPublicKey(OPERATOR_KEY);
export const CLUSTER: Cluster = { operatorKey, name: 'simulated', generation: 1 };
export const GENESIS = genesisOf(CLUSTER);
export const REGIONS = ['east', 'north', 'south', 'west'] as RegionId[];
const YEAR_MS = 365 * 86_400_000;
const BEGIN_MS = 1_700_000_000_000;

/** During a partition, the first site serves stored responses, and the second revalidates them. */
export const STALE_HOST = 'files.example';
export const STRICT_HOST = 'strict.example';

interface Certified extends Founder {
  readonly key: Credentials['key'];
}
const certified = new Map<number, Certified>();

/** Returns the key and certificate of a PoP. They are cached, and the same in every scenario. */
export function popOf(index: number): Certified {
  const known = certified.get(index);
  if (known) return known;
  const key = keyOf(`simulated pop ${index}`);
  const certificate: Certificate = {
    genesis: GENESIS,
    pop: popIdOf(key),
    name: `pop-${index}`,
    region: regionOf(index),
    addressesV4: [],
    addressesV6: [],
    ports: { http: 0, https: 0, dns: 0 },
    storageCeilingMiB: 0,
    fillCeilingKiBps: 0,
    notBefore: BEGIN_MS - YEAR_MS,
    expiry: NEVER_MS,
  };
  const made = { key, certificate, signed: issueCertificate(certificate, OPERATOR_KEY) };
  certified.set(index, made);
  return made;
}

export const regionOf = (index: number): RegionId => REGIONS[index % REGIONS.length]!;

/** A client's address in a PoP's region. */
export const addressIn = (index: number, client: number): string =>
  `10.${index % REGIONS.length}.${client % 250}.7`;

/** Creates a charter whose plans look four windows ahead. `speed` is the ratio of demand time to real time. */
export function charterOf(epochMs: number, speed: number, first: Partial<Site> = {}): Charter {
  const site = (id: string, host: string, cutOff: 'serve-stale' | 'revalidate') => ({
    id: id as SiteId,
    hosts: [host],
    origin: `http://${host}`,
    secret: new Uint8Array(createHash('sha256').update(id).digest()),
    normalise: { dropParameters: [], sortParameters: true, ignoreQuery: false },
    allow: ['*'],
    private: false,
    shield: 'auto' as const,
    prefetch: true,
    cutOff,
  });
  return {
    version: 1,
    cluster: 'simulated',
    epochMs,
    horizonMs: 4 * epochMs * speed,
    committee: 13,
    regions: REGIONS,
    distances: Object.fromEntries(
      REGIONS.map((a) => [a, Object.fromEntries(REGIONS.map((b) => [b, a === b ? 10 : 90]))]),
    ),
    networks: REGIONS.map((region, at) => ({ cidr: `10.${at}.0.0/16`, region })),
    countries: {},
    defaultRegion: REGIONS[0]!,
    sites: [
      { ...site('files', STALE_HOST, 'serve-stale'), ...first },
      site('strict', STRICT_HOST, 'revalidate'),
    ],
  };
}

/** A resource's keyed hash, under the secret of its site. */
export function key16In({ sites }: Charter, key: string): Key16 {
  const { secret } = sites.find(({ hosts }) => hosts.some((host) => key.startsWith(`${host}/`)))!;
  return key16Of(key as ResourceKey, secret);
}

/** The charter as the operator signed it. */
export const signedCharter = (charter: Charter) =>
  openCharter(encodeCharter(charter, GENESIS, OPERATOR_KEY), operatorKey, GENESIS);

/** Creates the credentials of `pops` PoPs. The first `founders` of them found the cluster; the rest join later. */
export function credentialsOf(pops: number, founders: number, charter: Charter): Credentials[] {
  const list = Array.from({ length: founders }, (_, index) => popOf(index)).sort((a, b) =>
    a.certificate.pop < b.certificate.pop ? -1 : 1,
  );
  const signedDocument = signedCharter(charter);
  const signedFounders =
    founders > FOUNDERS_MAX
      ? undefined
      : issueFounders(
          list.map(({ signed }) => signed),
          GENESIS,
          OPERATOR_KEY,
        );
  return Array.from({ length: pops }, (_, index): Credentials => {
    const { key, certificate, signed } = popOf(index);
    const founding = index < founders;
    return {
      key,
      own: { certificate, signed },
      cluster: CLUSTER,
      genesis: GENESIS,
      charter: signedDocument,
      founders: founding ? list : undefined,
      signedFounders: founding ? signedFounders : undefined,
    };
  });
}

export const revocationsOf = (pops: readonly PopId[], version = 1, since = 0): Uint8Array =>
  issueRevocations(
    {
      genesis: GENESIS,
      version,
      revoked: pops.map((pop) => ({ pop, at: BEGIN_MS, reason: 'simulated', since })),
    },
    OPERATOR_KEY,
  );

interface Revocations {
  readonly version: number;
  readonly revoked: readonly PopId[];
}

/** Cache of verified revocation lists. PoPs forward the same array, so each list is verified once. */
const READ = new WeakMap<Uint8Array, Revocations>();

export function readRevocations(list: Uint8Array): Revocations {
  let read = READ.get(list);
  if (!read) {
    const { version, revoked } = verifyRevocations(list, operatorKey, GENESIS);
    read = { version, revoked: revoked.map(({ pop }) => pop) };
    READ.set(list, read);
  }
  return read;
}
