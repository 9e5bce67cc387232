import { createECDH, createPrivateKey, hash, type KeyObject } from 'node:crypto';
import * as v from 'valibot';
import type { Acme } from '../../../../protocol/cluster/charter/charter.ts';
import { coded, PresageError } from '../../../../protocol/core/errors.ts';
import { derivedSecret } from '../holding-table.ts';
import {
  type AcmeResponse,
  AcmeSession,
  accountBinding,
  locationOf,
  parsed,
  problemType,
  type Signer,
  type Way,
} from './session.ts';

const accountSchema = v.object({ contact: v.nullish(v.array(v.string())) });

export interface AccountDeps {
  /** The key of this PoP. The keys of its accounts are derived from it, so they need no storage. */
  readonly popKey: KeyObject;
  /** Cancels all requests. */
  readonly signal: AbortSignal;
  readonly proxy?: Way['proxy'];
  /** Returns `KEY_ID:HMAC_KEY` from the secret with this name. Throws `ORIGIN_SECRET`. */
  externalAccount?(secret: string): string;
}

/** A session with the account of this PoP. */
export interface Account {
  readonly session: AcmeSession;
  readonly signer: Signer;
}

/** Creates the account, or finds it by its key. */
export async function logIn(
  { directory, contact: address, externalAccount }: Acme,
  deps: AccountDeps,
): Promise<Account> {
  const session = await AcmeSession.open(directory, deps);
  const { newAccount, meta } = session.directory;
  const key = accountKey(deps.popKey, directory);
  const contact = address === undefined ? [] : [`mailto:${address}`];
  const fields = { termsOfServiceAgreed: true, contact };
  const found =
    externalAccount || meta.externalAccountRequired
      ? await findOrBind(
          session,
          key,
          fields,
          () => externalAccount && deps.externalAccount?.(externalAccount),
        )
      : await session.post(newAccount, { key }, fields);
  const signer = { key, account: locationOf(found) };
  // Assume that the contact is current if none is returned, because Let's Encrypt stores no addresses.
  const stored = parsed(found, accountSchema).contact ?? contact;
  if (String(stored) !== String(contact)) await session.post(signer.account, signer, { contact });
  return { session, signer };
}

/** Uses the external account only if this PoP has none yet, because Google accepts each of its keys once. */
async function findOrBind(
  session: AcmeSession,
  key: KeyObject,
  fields: object,
  external: () => string | undefined,
): Promise<AcmeResponse> {
  const { newAccount } = session.directory;
  try {
    return await session.post(newAccount, { key }, { onlyReturnExisting: true });
  } catch (error) {
    if (coded(error).code !== 'ACME_REFUSED') throw error;
  }
  try {
    const secret = external();
    if (!secret) throw new PresageError('ACME_EXTERNAL_ACCOUNT', 'the authority needs acme.externalAccount');
    const externalAccountBinding = accountBinding(key, newAccount, secret);
    return await session.post(newAccount, { key }, { ...fields, externalAccountBinding });
  } catch (error) {
    const { code, message } = coded(error);
    const isDueToSecret = code === 'ORIGIN_SECRET' || problemType(error) === 'unauthorized';
    throw isDueToSecret ? new PresageError('ACME_EXTERNAL_ACCOUNT', message) : error;
  }
}

function accountKey(popKey: KeyObject, directory: string): KeyObject {
  const secret = derivedSecret(popKey, `presage/acme-account/1 ${hash('sha256', directory)}`);
  // Clear the top bit, because the private key must be less than the order of the curve.
  secret.writeUInt8(secret.readUInt8() & 0x7f);
  const curve = createECDH('prime256v1');
  curve.setPrivateKey(secret);
  const point = curve.getPublicKey();
  const [x, y] = [point.toString('base64url', 1, 33), point.toString('base64url', 33)];
  const key = { kty: 'EC', crv: 'P-256', d: secret.toString('base64url'), x, y };
  return createPrivateKey({ format: 'jwk', key });
}
