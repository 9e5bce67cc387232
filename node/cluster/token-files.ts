import { readFile, rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { PresageError } from '../../protocol/core/errors.ts';
import { siteId, text, uint } from '../../protocol/core/wire/schemas.ts';
import { hops, type PurgeToken } from '../../protocol/purge/invalidation/tokens.ts';

/** Version of a token in the files. Tokens without one have version 1. */
const FORMAT = 1;

const token = v.object({
  name: text(64, 1),
  site: siteId,
  sha256: text(64, 64),
  createdAt: uint(),
  expiresAt: v.nullable(uint()),
  revokedAt: v.optional(v.nullable(uint()), null),
  via: v.optional(hops, []),
  preloads: v.optional(v.object({ bytes: uint(), preloads: uint(), keepMs: uint() })),
});

const versions = v.array(v.object({ format: v.optional(uint(), 1) }));

/** The valid tokens that this PoP has made, or that an operator has copied to it. Every release reads this file. */
export const ownTokensFile = (dataDir: string): string => join(dataDir, 'purge-tokens.json');
/** The tokens of all PoPs, and the revoked ones. */
export const clusterTokensFile = (dataDir: string): string => join(dataDir, 'cluster-tokens.json');

/** A missing file has no tokens. Throws `CONFIG_INVALID`. */
export async function readTokens(file: string): Promise<PurgeToken[]> {
  try {
    const stored: unknown = JSON.parse(await readFile(file, 'utf8'));
    const newer = v.parse(versions, stored).find(({ format }) => format > FORMAT);
    if (newer)
      throw new Error(`a newer release of Presage wrote it, in format ${newer.format}: upgrade this PoP`);
    // No secret has another hash, and peers would refuse it.
    return v.parse(v.array(token), stored).filter(({ sha256 }) => /^[\da-f]+$/.test(sha256));
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    if (code === 'ENOENT') return [];
    throw new PresageError('CONFIG_INVALID', `${file}: ${message}`, {}, error);
  }
}

/** Replaces a file atomically. Throws `STORE_IO`. */
export async function writeTokens(file: string, tokens: readonly PurgeToken[]): Promise<void> {
  const draft = `${file}.new`;
  const stored = tokens.map(({ revokedAt, via, ...fields }) => ({
    format: FORMAT,
    ...fields,
    ...(revokedAt !== null && { revokedAt }),
    ...(via.length > 0 && { via }),
  }));
  try {
    await writeFile(draft, `${JSON.stringify(stored, null, 2)}\n`, { mode: 0o600, flush: true });
    await rename(draft, file);
  } catch (error) {
    throw new PresageError('STORE_IO', `cannot write ${file}`, {}, error);
  }
}
