import { createHash, createPrivateKey, type KeyObject } from 'node:crypto';
import { popIdOf } from '../../../../protocol/cluster/membership/pop-key.ts';
import {
  type Key16,
  key16Of,
  type PopId,
  type ResourceKey,
  type SiteId,
} from '../../../../protocol/core/ids.ts';
import type { PurgeNotice } from '../../../../protocol/purge/invalidation/purge.ts';
import { PurgeSet } from '../../../../protocol/purge/invalidation/purge-set.ts';
import type { Purgeable, PurgeScope } from '../../../../protocol/purge/invalidation/scopes.ts';
import { Ledger } from '../../../../protocol/purge/notices/ledger.ts';
import { noticeSigner } from '../../../../protocol/purge/notices/notice.ts';

/** The PKCS #8 frame of an Ed25519 private key (RFC 8410); the 32 bytes of the seed follow. */
const PKCS8 = Buffer.from('302e020100300506032b657004220420', 'hex');

/** Derives a deterministic key from a number. */
export function keyOf(n: number): KeyObject {
  const seed = createHash('sha256').update(`pop ${n}`).digest();
  return createPrivateKey({ key: Buffer.concat([PKCS8, seed]), format: 'der', type: 'pkcs8' });
}

export const popOf = (n: number): PopId => popIdOf(keyOf(n));

export const SITE = 'shop' as SiteId;
export const OTHER_SITE = 'blog' as SiteId;
const SECRETS = new Map<SiteId, Uint8Array>([
  [SITE, new Uint8Array(32).fill(1)],
  [OTHER_SITE, new Uint8Array(32).fill(2)],
]);
export const secretOf = (site: SiteId): Uint8Array | undefined => SECRETS.get(site);

export const keyIn = (text: string, site = SITE): Key16 => key16Of(text as ResourceKey, secretOf(site)!);

export const resource = (text: string, tags: readonly string[] = [], site = SITE): Purgeable => ({
  key: text as ResourceKey,
  key16: keyIn(text, site),
  site,
  tags,
});

export const url = (key: string): PurgeScope => ({ kind: 'url', key: key as ResourceKey });
export const tag = (name: string): PurgeScope => ({ kind: 'tag', tag: name });
export const prefix = (text: string): PurgeScope => ({ kind: 'prefix', prefix: text });

/** The purges of PoP `n`, with a ledger that has no other notices. */
export class TestPurges extends PurgeSet {
  readonly ledger: Ledger;

  constructor(n: number, maxPurgesPerIssuer = 16_384) {
    super({ self: popOf(n), secretOf, maxPurgesPerIssuer });
    this.ledger = new Ledger({ self: popOf(n), sign: noticeSigner(keyOf(n)), kinds: [this] });
  }
}

export const purgesOf = (n: number, maxPurgesPerIssuer?: number): TestPurges =>
  new TestPurges(n, maxPurgesPerIssuer);

/** Issues and applies a purge immediately, as if the disk took no time. */
export function purgeAt(
  at: TestPurges,
  scope: PurgeScope,
  { soft = false, time = 1, site = SITE } = {},
): PurgeNotice {
  const notices = at.ledger.prepare('purge', at.purgesFor(site, scope, soft), time);
  for (const notice of notices) at.ledger.apply(notice);
  return notices[0] as PurgeNotice;
}
