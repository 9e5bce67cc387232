import { createECDH, createPrivateKey, hash, type KeyObject, X509Certificate } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import type { Advice, Authority, Obtained, Order } from '../../../actors/certificates/authority.ts';
import { dnsChallengeName, httpChallengeName } from '../../../protocol/certificates/challenges.ts';
import { CHAIN_MAX } from '../../../protocol/certificates/messages.ts';
import { NAMES_MAX } from '../../../protocol/charter/acme.ts';
import type { Acme } from '../../../protocol/charter/charter.ts';
import { codeOf, PresageError } from '../../../protocol/errors.ts';
import type { KeyPair } from '../certificates.ts';
import { derivedSecret } from '../holding-table.ts';
import {
  type AcmeResponse,
  AcmeSession,
  describeProblem,
  httpsUrl,
  parsed,
  problemSchema,
  problemType,
  retryAfterMs,
  type Signer,
  thumbprint,
} from './session.ts';
import { createRequest, renewalId } from './x509.ts';

/** Longest wait for the authority to validate the names, and then to issue the certificate, real ms. */
const PROCESSING_MS = 3 * 60_000;
/** Bounds of the interval at which a result is requested, real ms. */
const FIRST_POLL_MS = 250;
const LAST_POLL_MS = 10_000;
/** Reason of a revocation (RFC 5280 §5.3.1). */
const KEY_COMPROMISE = 1;

const accountSchema = v.object({ contact: v.nullish(v.array(v.string())) });
const orderSchema = v.object({
  status: v.string(),
  authorizations: v.pipe(v.array(httpsUrl), v.maxLength(NAMES_MAX)),
  finalize: httpsUrl,
  certificate: v.optional(httpsUrl),
  error: v.optional(problemSchema),
});
const authorizationSchema = v.object({
  status: v.string(),
  identifier: v.object({ value: v.string() }),
  wildcard: v.optional(v.boolean(), false),
  challenges: v.array(
    v.object({
      type: v.string(),
      url: httpsUrl,
      status: v.string(),
      token: v.optional(v.string(), ''),
      error: v.optional(problemSchema),
    }),
  ),
});
const time = v.pipe(v.string(), v.transform(Date.parse), v.finite());
const renewalSchema = v.object({
  suggestedWindow: v.pipe(
    v.object({ start: time, end: time }),
    v.check(({ start, end }) => start < end),
  ),
});

/** A value that the authority must find at every PoP. */
export interface Proof {
  readonly name: string;
  readonly value: string;
}

export interface AcmeClientDeps {
  /** The key of this PoP. The keys of its accounts are derived from it, so they need no storage. */
  readonly popKey: KeyObject;
  /** Cancels all requests. */
  readonly signal: AbortSignal;
  /** Returns the name in a zone of Presage at which a query for this name ends, if there is one. */
  nameInZones(name: string): Promise<string | undefined>;
  /** Resolves when the reachable PoPs serve the proofs. */
  publish(proofs: readonly Proof[]): Promise<void>;
}

/** A session with the account of this PoP. */
interface Account {
  readonly session: AcmeSession;
  readonly signer: Signer;
}

/** A challenge that this PoP has chosen for a name. */
interface Choice {
  readonly name: string;
  readonly type: 'dns-01' | 'http-01';
  readonly authorization: string;
  /** Undefined if the authority is validating it already. */
  readonly url: string | undefined;
  readonly proof: Proof;
}

/** Orders and revokes certificates (RFC 8555), and asks when to renew them (RFC 9773). */
export class AcmeClient implements Authority {
  readonly #deps: AcmeClientDeps;

  constructor(deps: AcmeClientDeps) {
    this.#deps = deps;
  }

  async order(order: Order): Promise<KeyPair> {
    const account = await this.#logIn(order.acme);
    const { session, signer } = account;
    const created = await createOrder(account, order);
    const { authorizations, finalize } = parsed(created, orderSchema);
    await this.#authorize(account, authorizations, order);

    const url = locationOf(created);
    const { key, csr } = await createRequest(order.names);
    const ready = await this.#poll(account, url, orderSchema);
    if (ready.status === 'ready') await session.post(finalize, signer, { csr });
    const { status, certificate, error } = await this.#poll(account, url, orderSchema);
    if (status !== 'valid' || !certificate)
      throw new PresageError('ACME_REFUSED', error ? describeProblem(error) : `the order is ${status}`);
    const { body } = await session.post(certificate, signer);
    if (body.length > CHAIN_MAX) throw new PresageError('ACME_CERTIFICATE', 'the chain is too long');
    return { certificate: body, key };
  }

  async advise({ directory, certificate }: Obtained): Promise<Advice> {
    const session = await AcmeSession.open(directory, this.#deps.signal);
    const { renewalInfo } = session.directory;
    const id = renewalInfo && renewalId(certificate);
    if (!id) return { window: undefined, retryAfterMs: undefined };
    const response = await session.get(`${renewalInfo.replace(/\/$/, '')}/${id}`);
    return { window: parsed(response, renewalSchema).suggestedWindow, retryAfterMs: retryAfterMs(response) };
  }

  /** Signs with the key of the certificate, because the account that ordered it may be that of another PoP. */
  async revoke({ directory, certificate, key }: Obtained): Promise<void> {
    const session = await AcmeSession.open(directory, this.#deps.signal);
    const payload = {
      certificate: new X509Certificate(certificate).raw.toString('base64url'),
      reason: KEY_COMPROMISE,
    };
    await session
      .post(session.directory.revokeCert, { key: createPrivateKey(key) }, payload)
      .catch((error) => {
        if (problemType(error) !== 'alreadyRevoked') throw error;
      });
  }

  /** Creates the account, or finds it by its key. */
  async #logIn({ directory, contact: address }: Acme): Promise<Account> {
    const session = await AcmeSession.open(directory, this.#deps.signal);
    const key = accountKey(this.#deps.popKey, directory);
    const contact = address === undefined ? [] : [`mailto:${address}`];
    const found = await session.post(
      session.directory.newAccount,
      { key },
      { termsOfServiceAgreed: true, contact },
    );
    const signer = { key, account: locationOf(found) };
    // Let's Encrypt stores no addresses, and returns none.
    const stored = parsed(found, accountSchema).contact ?? contact;
    if (String(stored) !== String(contact)) await session.post(signer.account, signer, { contact });
    return { session, signer };
  }

  async #authorize(account: Account, authorizations: readonly string[], order: Order): Promise<void> {
    const choices: Choice[] = [];
    for (const authorization of authorizations) {
      const choice = await this.#choose(account, authorization, order);
      if (choice) choices.push(choice);
    }
    if (choices.length > 0) await this.#deps.publish(choices.map(({ proof }) => proof));
    for (const { url } of choices) if (url) await account.session.post(url, account.signer, {});
    for (const { name, type, authorization } of choices) {
      const { status, challenges } = await this.#poll(account, authorization, authorizationSchema);
      if (status === 'valid') continue;
      const error = challenges.find((challenge) => challenge.error)?.error;
      const reason = error ? describeProblem(error) : `the authorization is ${status}`;
      const code = type === 'dns-01' ? 'ACME_DNS_CHALLENGE' : 'ACME_HTTP_CHALLENGE';
      throw new PresageError(
        error?.type.endsWith(':caa') ? 'ACME_REFUSED' : code,
        `${type.toUpperCase()} for ${name} failed: ${reason}`,
      );
    }
  }

  /** Returns `undefined` if the account has proved control of the name recently. */
  async #choose(
    { session, signer }: Account,
    authorization: string,
    order: Order,
  ): Promise<Choice | undefined> {
    const found = parsed(await session.post(authorization, signer), authorizationSchema);
    const { status, identifier, wildcard, challenges } = found;
    if (status === 'valid') return undefined;
    const name = wildcard ? `*.${identifier.value}` : identifier.value;
    if (!order.names.includes(name))
      throw new PresageError('ACME_REFUSED', `the authority asks for ${name}, which the order does not name`);
    const offered = (type: Choice['type']) =>
      challenges.find((one) => one.type === type && /^[\w-]{1,256}$/.test(one.token));
    const [dns, http] = [offered('dns-01'), offered('http-01')];
    const triesDns = dns && !(http && order.prefersHttp);
    const target = triesDns ? await this.#deps.nameInZones(dnsChallengeName(name)) : undefined;
    const challenge = target ? dns : http;
    if (!challenge) {
      throw new PresageError(
        'ACME_DNS_CHALLENGE',
        `${name} needs DNS-01, but ${dnsChallengeName(name)} does not lead to a zone of Presage`,
      );
    }
    const { token } = challenge;
    const response = `${token}.${thumbprint(signer.key)}`;
    return {
      name,
      type: target ? 'dns-01' : 'http-01',
      authorization,
      url: challenge.status === 'pending' ? challenge.url : undefined,
      proof: target
        ? { name: target, value: hash('sha256', response, 'base64url') }
        : { name: httpChallengeName(name, token), value: response },
    };
  }

  /** Reads an order or an authorization until the authority has finished with it. */
  async #poll<S extends v.GenericSchema<unknown, { status: string }>>(
    { session, signer }: Account,
    url: string,
    schema: S,
  ): Promise<v.InferOutput<S>> {
    const deadline = performance.now() + PROCESSING_MS;
    for (let pauseMs = FIRST_POLL_MS; ; pauseMs *= 2) {
      const response = await session.post(url, signer);
      const found = parsed(response, schema);
      if (found.status !== 'pending' && found.status !== 'processing') return found;
      if (performance.now() > deadline)
        throw new PresageError(
          'ACME_UNREACHABLE',
          `${url} is still ${found.status} after ${PROCESSING_MS / 1000} s`,
        );
      const delayMs = Math.min(Math.max(retryAfterMs(response) ?? 0, pauseMs), LAST_POLL_MS);
      // After an abort, the next request throws.
      await sleep(delayMs, undefined, { signal: this.#deps.signal }).catch(() => undefined);
    }
  }
}

async function createOrder({ session, signer }: Account, { names, replaces }: Order): Promise<AcmeResponse> {
  const { newOrder, renewalInfo } = session.directory;
  const identifiers = names.map((value) => ({ type: 'dns', value }));
  const id = renewalInfo && replaces && renewalId(replaces);
  try {
    return await session.post(newOrder, signer, { identifiers, ...(id && { replaces: id }) });
  } catch (error) {
    // The authority refuses `replaces` if another order has used it, or if no name has stayed.
    if (!id || codeOf(error) !== 'ACME_REFUSED') throw error;
    return session.post(newOrder, signer, { identifiers });
  }
}

function locationOf({ url, headers: { location } }: AcmeResponse): string {
  if (v.is(httpsUrl, location)) return location;
  throw new PresageError(
    'ACME_UNREACHABLE',
    `the response of ${url} is not ACME, because it has no Location`,
  );
}

function accountKey(popKey: KeyObject, directory: string): KeyObject {
  const secret = derivedSecret(popKey, `presage/acme-account/1 ${hash('sha256', directory)}`);
  // The number must be less than the order of the curve.
  secret.writeUInt8(secret.readUInt8() & 0x7f);
  const curve = createECDH('prime256v1');
  curve.setPrivateKey(secret);
  const point = curve.getPublicKey();
  const [x, y] = [point.toString('base64url', 1, 33), point.toString('base64url', 33)];
  const key = { kty: 'EC', crv: 'P-256', d: secret.toString('base64url'), x, y };
  return createPrivateKey({ format: 'jwk', key });
}
