import * as v from 'valibot';
import type { PopId } from '../../core/ids.ts';
import { hash32 } from '../../core/math/rendezvous.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { optional, record, variants } from '../../core/wire/fields.ts';
import type { Value } from '../../core/wire/packing.ts';
import { popId, rows, sha256, siteId, text, uint } from '../../core/wire/schemas.ts';

/** Number of tokens above which a PoP creates none. It accepts twice as many, because PoPs create them concurrently. */
export const TOKENS_MAX = 4_096;
/** Number of revoked tokens that are remembered, so that a PoP that has been away cannot bring them back. */
const REVOKED_MAX = 16_384;
const HOPS_MAX = 16;
/** Tokens are compared in parts, by the start of their hash. */
const SHARDS = 64;
export const TOKENS_PER_CALL = 1_024;

/** A PoP that has passed a token on, and when the next one accepted it, Unix ms. */
export type Hop = readonly [pop: PopId, at: number];

/** Whether a PoP was trustworthy at a time, by the operator's revocations. */
export type IsCredible = (...hop: Hop) => boolean;

const shardOf = ({ sha256: hash }: PurgeToken): number => Number.parseInt(hash.slice(0, 2), 16) % SHARDS;

/** Returns a token as its receiver stores it. */
export const receivedFrom = (token: PurgeToken, ...hop: Hop): PurgeToken => ({
  ...token,
  via: [...token.via, hop].slice(-HOPS_MAX),
});

/** All tokens of a cluster. A revocation wins over its token, so PoPs agree whatever the order of their messages. */
export class TokenSet {
  readonly #tokens: ReadonlyMap<string, PurgeToken>;
  readonly #isCredible: IsCredible;

  constructor(tokens: Iterable<PurgeToken>, isCredible: IsCredible) {
    this.#tokens = new Map([...tokens].map((token) => [token.sha256, token]));
    this.#isCredible = isCredible;
  }

  /** Includes the revoked ones. */
  get all(): PurgeToken[] {
    return [...this.#tokens.values()];
  }

  /** Oldest first. */
  get unrevoked(): PurgeToken[] {
    return this.all.filter(({ revokedAt }) => revokedAt === null).sort((a, b) => a.createdAt - b.createdAt);
  }

  get(hash: string): PurgeToken | undefined {
    return this.#tokens.get(hash);
  }

  /** Returns a revoked PoP that may have made up a token. */
  suspectOf({ via }: PurgeToken): PopId | undefined {
    return via.find((hop) => !this.#isCredible(...hop))?.[0];
  }

  /** Returns the set with these tokens and revocations, or this very set if none of them is news. */
  with(tokens: readonly PurgeToken[]): TokenSet {
    const merged = new Map(this.#tokens);
    let room = 2 * TOKENS_MAX - this.unrevoked.length;
    for (const token of tokens) {
      const known = merged.get(token.sha256);
      const isNews = known
        ? this.#rankOf(token) > this.#rankOf(known)
        : token.revokedAt !== null || room-- > 0;
      if (isNews) merged.set(token.sha256, token);
    }
    const revoked = [...merged.values()].filter(({ revokedAt }) => revokedAt !== null);
    revoked.sort((a, b) => (b.revokedAt ?? 0) - (a.revokedAt ?? 0) || (a.sha256 < b.sha256 ? -1 : 1));
    for (const token of revoked.slice(REVOKED_MAX)) merged.delete(token.sha256);
    const isSame = [...merged].every(([hash, token]) => this.#tokens.get(hash) === token);
    return isSame ? this : new TokenSet(merged.values(), this.#isCredible);
  }

  /** Returns a number for each shard. Equal numbers mean equal tokens. */
  digest(): number[] {
    const sums = new Array<number>(SHARDS).fill(0);
    for (const token of this.#tokens.values()) {
      const state = token.revokedAt === null ? Number(!this.suspectOf(token)) : 2;
      sums[shardOf(token)] = ((sums[shardOf(token)] ?? 0) ^ hash32(token.sha256, state)) >>> 0;
    }
    return sums;
  }

  /** Returns the tokens of the shards that differ from a digest, from the shard `first` on. */
  differing(digest: readonly number[], first: number): TokensReply {
    const own = this.digest();
    const shards = Map.groupBy(this.#tokens.values(), shardOf);
    const tokens: PurgeToken[] = [];
    for (let shard = first; shard < SHARDS; shard += 1) {
      const more = own[shard] === digest[shard] ? [] : (shards.get(shard) ?? []);
      if (tokens.length > 0 && tokens.length + more.length > TOKENS_PER_CALL) return { tokens, next: shard };
      tokens.push(...more.slice(0, TOKENS_PER_CALL));
    }
    return { tokens, next: null };
  }

  /** Of two records of one token, the one with the higher rank stays. */
  #rankOf(token: PurgeToken): number {
    if (token.revokedAt !== null) return 3;
    if (token.via.length === 0) return 2;
    return this.suspectOf(token) ? 0 : 1;
  }
}

export const hops = rows(v.strictTuple([popId, uint()]), HOPS_MAX);
const time = v.nullable(uint());
const purgeToken = record({
  name: text(64, 1),
  site: siteId,
  /** Hash of the secret, which identifies the token. */
  sha256,
  createdAt: uint(),
  expiresAt: time,
  revokedAt: time,
  /**
   * The way of the token, or of its revocation, from the PoP that made it. Each receiver adds the sender, so a compromised
   * PoP cannot leave itself out. Empty if this PoP made it.
   */
  via: hops,
  /** Set if the token preloads instead of purging. */
  preloads: optional(record({ bytes: uint(), preloads: uint(), keepMs: uint() })),
});
/** The permission to purge one site, or to preload for it. Times are Unix ms. */
export type PurgeToken = Value<typeof purgeToken>;

const tokens = rows(purgeToken, TOKENS_PER_CALL);
const call = variants('type', {
  push: { code: v.literal(0), tokens },
  pull: { code: v.literal(1), digest: rows(uint(0xffff_ffff), SHARDS), first: uint(SHARDS) },
});
/** Delivers new tokens and revocations, or asks for those that the caller may lack. */
export type TokensCall = Value<typeof call>;

/** `next` is the shard at which to continue, if the tokens did not fit. */
const reply = record({ tokens, next: v.nullable(uint(SHARDS)) });
export type TokensReply = Value<typeof reply>;

/**
 * Pushes and compares the tokens of the purge API. The reply to a push is its acknowledgment. Messages contain no secret, and
 * of a site only the id from the charter.
 */
export const TOKENS_PROTOCOL = streamProtocol<TokensCall, TokensReply>({
  name: 'tokens',
  id: '/presage/tokens/2',
  concurrency: 8,
  request: messageCodec('tokens call', call),
  reply: messageCodec('tokens reply', reply),
});
