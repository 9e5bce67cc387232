import { createHmac, hash, type KeyObject } from 'node:crypto';
import type { AccessKey, Charter, Site } from '../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../protocol/core/errors.ts';

/**
 * A charter key cannot derive secrets as `operator.key` does: its holder would keep that power after a revocation. It
 * takes them from the cluster's charters, and chooses that of a new site. Such a secret ends in a hash of its start, so
 * that `operator.key` recognizes and keeps it.
 */
const CHOSEN_BYTES = 24;

/** Id of the access key of a private site that lists none. */
export const FIRST_ACCESS_KEY = '1';

type Table = Record<string, unknown>;

const marked = (start: Uint8Array): string =>
  (start.toHex() + hash('sha256', `presage/chosen-secret/1 ${start.toHex()}`)).slice(0, 64);

/** Returns the secret of a site if a charter key has chosen it. */
export function chosenSecretOf(charter: Charter | undefined, site: string): Uint8Array | undefined {
  const secret = charter?.sites.find(({ id }) => id === site)?.secret;
  return secret && marked(secret.subarray(0, CHOSEN_BYTES)) === secret.toHex() ? secret : undefined;
}

/**
 * Returns a charter's table with all secrets that it omits. `known` are the cluster's charters, the newest first. Leaves
 * what is malformed to the reader of charters. Throws `CHARTER_INVALID` for a new access key.
 */
export function withSecrets(table: Table, known: readonly Charter[], key: KeyObject): Table {
  return withKnownSecrets(table, known, {
    site(id) {
      const start = createHmac('sha256', key.export({ format: 'der', type: 'pkcs8' })).update(id);
      return marked(start.digest().subarray(0, CHOSEN_BYTES));
    },
    accessKey(site, id) {
      const remedy =
        'Apply this change with operator.key, or state the key as { id, publicKey } or { id, secret }.';
      throw new PresageError(
        'CHARTER_INVALID',
        `site ${site}: a charter key cannot create the access key "${id}"`,
        { remedy },
      );
    },
  });
}

/** Returns a charter's table with the omitted secrets that derive from a lost `operator.key`. */
export const withInherited = (table: Table, inherited: Charter | undefined): Table =>
  inherited ? withKnownSecrets(table, [inherited]) : table;

/** Provides the secrets that no earlier charter has. */
interface NewSecrets {
  site(id: string): string;
  accessKey(site: string, id: string): object;
}

function withKnownSecrets(table: Table, known: readonly Charter[], fresh?: NewSecrets): Table {
  if (!Array.isArray(table.sites)) return table;
  const earlier = Map.groupBy(
    known.flatMap(({ sites }) => sites),
    ({ id }): unknown => id,
  );
  const sites = table.sites.map((site: Table) => {
    const versions = earlier.get(site.id) ?? [];
    const secret = versions[0]?.secret.toHex() ?? fresh?.site(String(site.id));
    if (secret === undefined) return site;
    const { accessKeys = [FIRST_ACCESS_KEY] } = site;
    if (site.private !== true || !Array.isArray(accessKeys)) return { secret, ...site };
    const stated = accessKeys.map((one) =>
      typeof one === 'string'
        ? (accessKeyOf(one, versions) ?? fresh?.accessKey(String(site.id), one) ?? one)
        : one,
    );
    return { secret, ...site, accessKeys: stated };
  });
  return { ...table, sites };
}

function accessKeyOf(id: string, versions: readonly Site[]): object | undefined {
  const key = versions
    .flatMap((one): readonly AccessKey[] => one.accessKeys ?? [])
    .find((one) => one.id === id);
  return (
    key && ('secret' in key ? { id, secret: key.secret.toHex() } : { id, publicKey: key.publicKey.toHex() })
  );
}
