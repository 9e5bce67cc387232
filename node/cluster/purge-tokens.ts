import { createHash, randomBytes } from 'node:crypto';
import { readFile, rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { PresageError } from '../../protocol/errors.ts';
import { siteId, text, uint } from '../../protocol/wire/schemas.ts';

const TOKENS_MAX = 1_024;
/** Lets secret scanners recognize a token. */
const PREFIX = 'presage_';

/** Version of a token in the file. Tokens without one have version 1. */
const FORMAT = 1;

const token = v.object({
  name: text(64, 1),
  site: siteId,
  sha256: text(64, 64),
  createdAt: uint(),
  expiresAt: v.nullable(uint()),
});

const versions = v.array(v.object({ format: v.optional(uint(), 1) }));

/** The permission to purge one site. Times are Unix ms. */
export type PurgeToken = v.InferOutput<typeof token>;

/** The tokens that `purge.listen` accepts. Their file contains only hashes, and can be copied to other PoPs. */
export class PurgeTokens {
  readonly file: string;
  #tokens: readonly PurgeToken[] = [];
  #last: Promise<unknown> = Promise.resolve();

  constructor(dataDir: string) {
    this.file = join(dataDir, 'purge-tokens.json');
  }

  /** Reads the file and returns its tokens. Throws `CONFIG_INVALID`; the previous tokens then stay valid. */
  load(): Promise<readonly PurgeToken[]> {
    return this.#inTurn(() => this.#read());
  }

  /** Returns the token with this secret. Throws `PURGE_TOKEN`. */
  authenticate(secret: string, now: number): PurgeToken {
    // The time that a comparison of hashes takes reveals nothing about a secret.
    const hash = hashOf(secret);
    const found = this.#tokens.find(({ sha256 }) => sha256 === hash);
    if (!found) throw new PresageError('PURGE_TOKEN');
    if (found.expiresAt !== null && found.expiresAt <= now)
      throw new PresageError('PURGE_TOKEN', `the token ${found.name} has expired`);
    return found;
  }

  /** Returns the secret of a new token. Throws `RPC_PARAMS` or `STORE_IO`. */
  create(fields: Omit<PurgeToken, 'sha256'>): Promise<string> {
    return this.#inTurn(async () => {
      const tokens = await this.#read();
      if (tokens.some(({ name }) => name === fields.name))
        throw new PresageError(
          'RPC_PARAMS',
          `the token ${fields.name} exists: revoke it, or choose another name`,
        );
      if (tokens.length >= TOKENS_MAX)
        throw new PresageError('RPC_PARAMS', `${TOKENS_MAX} tokens exist: revoke some`);
      const secret = PREFIX + randomBytes(32).toString('base64url');
      await this.#write([...tokens, { ...fields, sha256: hashOf(secret) }]);
      return secret;
    });
  }

  /** Throws `RPC_PARAMS` or `STORE_IO`. */
  revoke(name: string): Promise<void> {
    return this.#inTurn(async () => {
      const tokens = await this.#read();
      const kept = tokens.filter((one) => one.name !== name);
      if (kept.length === tokens.length)
        throw new PresageError('RPC_PARAMS', `no token is called ${name}: see \`presage token list\``);
      await this.#write(kept);
    });
  }

  /** Runs one operation at a time, so that a concurrent one cannot restore a revoked token. */
  #inTurn<T>(operation: () => Promise<T>): Promise<T> {
    const result = this.#last.then(operation, operation);
    this.#last = result;
    return result;
  }

  async #read(): Promise<readonly PurgeToken[]> {
    try {
      const stored: unknown = JSON.parse(await readFile(this.file, 'utf8'));
      const newer = v.parse(versions, stored).find(({ format }) => format > FORMAT);
      if (newer)
        throw new Error(`a newer release of Presage wrote it, in format ${newer.format}: upgrade this PoP`);
      this.#tokens = v.parse(v.array(token), stored);
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      if (code !== 'ENOENT') throw new PresageError('CONFIG_INVALID', `${this.file}: ${message}`, {}, error);
      this.#tokens = [];
    }
    return this.#tokens;
  }

  async #write(tokens: readonly PurgeToken[]): Promise<void> {
    const draft = `${this.file}.new`;
    const stored = tokens.map((one) => ({ format: FORMAT, ...one }));
    try {
      await writeFile(draft, `${JSON.stringify(stored, null, 2)}\n`, { mode: 0o600, flush: true });
      await rename(draft, this.file);
    } catch (error) {
      throw new PresageError('STORE_IO', `cannot write ${this.file}`, {}, error);
    }
    this.#tokens = tokens;
  }
}

export const isPurgeToken = (secret: string): boolean => secret.startsWith(PREFIX);

const hashOf = (secret: string): string => createHash('sha256').update(secret).digest('hex');
