import { createHash, randomBytes } from 'node:crypto';
import type { TokenStore } from '../../actors/invalidation/token-exchange.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import {
  type IsCredible,
  type PurgeToken,
  TOKENS_MAX,
  TokenSet,
} from '../../protocol/purge/invalidation/tokens.ts';
import { clusterTokensFile, ownTokensFile, readTokens, writeTokens } from './token-files.ts';

// The credentials of the purge API. DNS may send a plugin to any PoP, so all PoPs must know each token and its
// revocation.
//
// `presage token create` on fra1 returns a secret once, and sends its hash to the peers. fra1 lists the token in
// `purge-tokens.json`, which has its own valid tokens. Every PoP lists it in `cluster-tokens.json`, which has all.
// `presage token revoke` on nyc1 marks it as revoked, and spreads that in the same way.
//
// - Secrets are neither stored nor sent to peers.
// - Removing a token from `purge-tokens.json` revokes it.
// - A new token is valid only after it has been written. A revocation takes effect even if the write fails.

/** Lets secret scanners recognize a token. */
const PREFIX = 'presage_';
/** No secret of a purge token has a dot. */
const FOR_PRELOADS = `${PREFIX}preload.`;

/** The other PoPs, as the tokens need them. */
export interface TokenCluster {
  readonly isCredible: IsCredible;
  /** Returns the PoPs that have stored the tokens. Never rejects. */
  spread(tokens: readonly PurgeToken[]): Promise<readonly PopId[]>;
}

const isOwn = ({ via, revokedAt }: PurgeToken): boolean => via.length === 0 && revokedAt === null;

/** The tokens for remote purges, from all PoPs. Their files contain only hashes. */
export class PurgeTokens implements TokenStore {
  readonly file: string;
  cluster: TokenCluster = { isCredible: () => true, spread: async () => [] };
  readonly #clusterFile: string;
  #current = this.#setOf([]);
  /** The tokens in `cluster-tokens.json`; undefined until it has been read. */
  #saved: TokenSet | undefined;
  #last: Promise<unknown> = Promise.resolve();

  constructor(dataDir: string) {
    this.file = ownTokensFile(dataDir);
    this.#clusterFile = clusterTokensFile(dataDir);
  }

  get current(): TokenSet {
    return this.#current;
  }

  /** Reads the files. Throws `CONFIG_INVALID`; the previous tokens then stay valid. */
  load(): Promise<TokenSet> {
    return this.#inTurn(async () => {
      await this.#read();
      return this.#current;
    });
  }

  /** Like `load`, and stores and spreads what an operator has changed in the file. Also throws `STORE_IO`. */
  async reload(): Promise<void> {
    const before = this.#current;
    await this.add([]);
    const changed = this.#current.all.filter((token) => token !== before.get(token.sha256));
    if (changed.length > 0) void this.cluster.spread(changed);
  }

  /** Returns the token with this secret, if it is for this use. Throws `PURGE_TOKEN` or `PRELOAD_TOKEN`. */
  authenticate(secret: string, now: number, use: 'purges' | 'preloads' = 'purges'): PurgeToken {
    const code = use === 'purges' ? 'PURGE_TOKEN' : 'PRELOAD_TOKEN';
    // The time that a comparison of hashes takes reveals nothing about a secret.
    const found = this.#current.get(hashOf(secret));
    // A release that does not know the limits of a token drops them when it writes its file.
    if (
      !found ||
      found.revokedAt !== null ||
      secret.startsWith(FOR_PRELOADS) !== (found.preloads !== undefined)
    )
      throw new PresageError(code);
    if (found.expiresAt !== null && found.expiresAt <= now)
      throw new PresageError(code, `the token ${found.name} has expired`);
    if (this.#current.suspectOf(found))
      throw new PresageError(code, `the token ${found.name} comes from a revoked PoP`);
    if ((found.preloads ? 'preloads' : 'purges') !== use)
      throw new PresageError(code, `the token ${found.name} is not for ${use}`);
    return found;
  }

  /** Returns the secret of a new token, and the PoPs that know it. Throws `RPC_PARAMS` or `STORE_IO`. */
  async create(
    fields: Pick<PurgeToken, 'name' | 'site' | 'createdAt' | 'expiresAt' | 'preloads'>,
  ): Promise<{ secret: string; reached: readonly PopId[] }> {
    const secret = (fields.preloads ? FOR_PRELOADS : PREFIX) + randomBytes(32).toString('base64url');
    const created = await this.#change(({ unrevoked }) => {
      // Scripts for releases without shared tokens use the same name on each PoP.
      if (unrevoked.some((token) => token.name === fields.name && isOwn(token)))
        throw new PresageError(
          'RPC_PARAMS',
          `the token ${fields.name} exists: revoke it, or choose another name`,
        );
      if (unrevoked.length >= TOKENS_MAX)
        throw new PresageError('RPC_PARAMS', `${TOKENS_MAX} tokens exist: revoke some`);
      return [{ ...fields, sha256: hashOf(secret), revokedAt: null, via: [] }];
    });
    return { secret, reached: await this.cluster.spread(created) };
  }

  /** Revokes the tokens of one site with this name. Returns the PoPs that know it. Throws `RPC_PARAMS` or `STORE_IO`. */
  async revoke(name: string, site: string | undefined, now: number): Promise<readonly PopId[]> {
    const revoked = await this.#change((tokens) =>
      named(tokens, name, site).map((token) =>
        token.revokedAt === null ? { ...token, revokedAt: Math.floor(now), via: [] } : token,
      ),
    );
    return this.cluster.spread(revoked);
  }

  async add(tokens: readonly PurgeToken[]): Promise<void> {
    await this.#change(() => tokens);
  }

  /** A change is in effect even if it cannot be written, so that a full disk does not keep a revoked token valid. */
  #change(changesOf: (tokens: TokenSet) => readonly PurgeToken[]): Promise<readonly PurgeToken[]> {
    return this.#inTurn(async () => {
      const own = await this.#read();
      const changes = changesOf(this.#current);
      this.#current = this.#current.with(changes.filter((token) => !isOwn(token)));
      const next = this.#current.with(changes);
      const kept = next.all.filter(isOwn);
      // This file comes first, because a token that is missing from it counts as revoked.
      if (kept.length !== own.length || own.some(({ sha256 }) => next.get(sha256)?.revokedAt !== null))
        await writeTokens(this.file, kept);
      this.#current = next;
      if (next !== this.#saved) await writeTokens(this.#clusterFile, next.all);
      this.#saved = next;
      return changes;
    });
  }

  /** Runs one operation at a time, so that a concurrent one cannot restore a revoked token. */
  #inTurn<T>(operation: () => Promise<T>): Promise<T> {
    const result = this.#last.then(operation, operation);
    this.#last = result;
    return result;
  }

  /** Returns the tokens in `purge-tokens.json`. Those that an operator or an older release has removed are revoked. */
  async #read(): Promise<readonly PurgeToken[]> {
    if (!this.#saved) {
      // The peers replace a damaged file.
      this.#saved = this.#setOf(await readTokens(this.#clusterFile).catch(() => []));
      this.#current = this.#saved;
    }
    const own = await readTokens(this.file);
    const listed = new Set(own.map(({ sha256 }) => sha256));
    const removed = this.#current.all.filter((token) => isOwn(token) && !listed.has(token.sha256));
    this.#current = this.#current.with([
      ...own,
      ...removed.map((token) => ({ ...token, revokedAt: Date.now() })),
    ]);
    return own;
  }

  #setOf(tokens: readonly PurgeToken[]): TokenSet {
    return new TokenSet(tokens, (pop, at) => this.cluster.isCredible(pop, at));
  }
}

/** Returns the tokens that `presage token revoke` means. Throws `RPC_PARAMS`. */
function named(tokens: TokenSet, name: string, site: string | undefined): PurgeToken[] {
  const all = tokens.all.filter((token) => token.name === name && (site ?? token.site) === token.site);
  const valid = all.filter(({ revokedAt }) => revokedAt === null);
  // Scripts for releases without shared tokens revoke a token on each PoP.
  const elsewhere = all.filter(({ revokedAt, via }) => revokedAt !== null && via.length > 0);
  if (valid.length === 0 && elsewhere.length > 0) return elsewhere;
  const sites = [...new Set(valid.map((token) => token.site))];
  const meant = sites.length === 1 ? sites[0] : valid.find(isOwn)?.site;
  if (meant !== undefined) return valid.filter((token) => token.site === meant);
  throw new PresageError(
    'RPC_PARAMS',
    sites.length === 0
      ? `no token is called ${name}: see \`presage token list\``
      : `the sites ${sites.join(', ')} have a token called ${name}: choose one with --site`,
  );
}

export const isPurgeToken = (secret: string): boolean => secret.startsWith(PREFIX);

/** No header can contain the zero byte, so a release that knows only purge tokens never accepts one for preloads. */
const hashOf = (secret: string): string =>
  createHash('sha256')
    .update(secret.startsWith(FOR_PRELOADS) ? `\0${secret}` : secret)
    .digest('hex');
