import { createPrivateKey, hash, X509Certificate } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import type {
  Advice,
  Authority,
  CertificateOrder,
  ObtainedCertificate,
  Placed,
} from '../../../../actors/services/certificates/authority.ts';
import { dnsChallengeName, httpChallengeName } from '../../../../protocol/certificates/challenges.ts';
import { CHAIN_MAX } from '../../../../protocol/certificates/messages.ts';
import { NAMES_MAX } from '../../../../protocol/cluster/charter/acme.ts';
import { codeOf, PresageError } from '../../../../protocol/core/errors.ts';
import type { KeyPair } from '../certificates.ts';
import { type Account, type AccountDeps, logIn } from './account.ts';
import {
  type AcmeResponse,
  AcmeSession,
  describeProblem,
  httpsUrl,
  isPassing,
  locationOf,
  parsed,
  problemSchema,
  problemType,
  repeating,
  retryAfterMs,
  thumbprint,
} from './session.ts';
import { createRequest, renewalId } from './x509.ts';

// ACME for a cluster. One PoP places an order, but GeoDNS or anycast may send the authority's validation to any PoP. So
// the response to each challenge is published to the reachable PoPs before the authority is asked to validate it.
//
// For www.example.com, the client prefers DNS-01 if _acme-challenge.www.example.com leads to a zone of Presage.
// Otherwise it uses HTTP-01, which cannot validate a wildcard. It then sends the signing request, and polls for the
// chain.
//
// - The order and its key are passed to `keep` before the signing request is sent. An interrupted order is resumed, and
//   does not cost a second certificate from the authority's rate limit.
// - The signing request is repeated only after the order has been read again, because the first one may have arrived.
// - Challenges are answered only for the names of the order.

/** Longest wait for the authority to validate the names, and then to issue the certificate, real ms. */
const PROCESSING_MS = 3 * 60_000;
/** Bounds of the interval at which a result is requested, real ms. */
const FIRST_POLL_MS = 250;
const LAST_POLL_MS = 10_000;
/** Reason of a revocation (RFC 5280 §5.3.1). */
const KEY_COMPROMISE = 1;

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

export interface AcmeClientDeps extends AccountDeps {
  /** Returns the name in a zone of Presage at which a query for this name ends, if there is one. */
  nameInZones(name: string): Promise<string | undefined>;
  /** Resolves when the reachable PoPs serve the proofs. */
  publish(proofs: readonly Proof[]): Promise<void>;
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

  async order(order: CertificateOrder): Promise<KeyPair> {
    const account = await logIn(order.acme, this.#deps);
    if (order.open) {
      const { status } = await this.#poll(account, order.open.url, orderSchema);
      if (status !== 'invalid') return this.#complete(account, order.open, order);
      await order.keep?.(undefined);
    }
    const created = await createOrder(account, order);
    await this.#authorize(account, parsed(created, orderSchema).authorizations, order);
    const placed = { url: locationOf(created), ...(await createRequest(order.names)) };
    await this.#poll(account, placed.url, orderSchema);
    await order.keep?.(placed);
    return this.#complete(account, placed, order);
  }

  async advise({ directory, certificate }: ObtainedCertificate): Promise<Advice> {
    const session = await AcmeSession.open(directory, this.#deps);
    const { renewalInfo } = session.directory;
    const id = renewalInfo && renewalId(certificate);
    if (!id) return { window: undefined, retryAfterMs: undefined };
    const response = await session.get(`${renewalInfo.replace(/\/$/, '')}/${id}`);
    return { window: parsed(response, renewalSchema).suggestedWindow, retryAfterMs: retryAfterMs(response) };
  }

  /** Signs with the key of the certificate, because the account that ordered it may be that of another PoP. */
  async revoke({ directory, certificate, key }: ObtainedCertificate): Promise<void> {
    const session = await AcmeSession.open(directory, this.#deps);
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

  /** Has the certificate of an order issued unless it is, and fetches it. */
  async #complete(account: Account, placed: Placed, order: CertificateOrder): Promise<KeyPair> {
    const { session, signer } = account;
    const { url, key, csr } = placed;
    let refusal: unknown;
    // A request whose response was lost may have arrived, so each repetition reads the order first.
    await repeating(this.#deps.signal, async () => {
      const { status, finalize } = parsed(await session.postOnce(url, signer), orderSchema);
      if (status !== 'ready') return;
      await session.postOnce(finalize, signer, { csr }).catch((error) => {
        if (isPassing(error)) throw error;
        refusal = error;
      });
    });
    const { status, certificate, error } = await this.#poll(
      account,
      url,
      orderSchema,
      refusal ? [] : ['ready'],
    );
    if (status !== 'valid') {
      await order.keep?.(undefined);
      throw (
        refusal ?? new PresageError('ACME_REFUSED', error ? describeProblem(error) : `the order is ${status}`)
      );
    }
    const body = certificate ? (await session.post(certificate, signer)).body : '';
    if (body.length > CHAIN_MAX) throw new PresageError('ACME_CERTIFICATE', 'the chain is too long');
    if (!/-----END CERTIFICATE-----[^-]*$/.test(body))
      throw new PresageError('ACME_UNREACHABLE', `${certificate ?? url} responds without a complete chain`);
    return { certificate: body, key };
  }

  async #authorize(
    account: Account,
    authorizations: readonly string[],
    order: CertificateOrder,
  ): Promise<void> {
    const choices: Choice[] = [];
    for (const authorization of authorizations) {
      const choice = await this.#choose(account, authorization, order);
      if (choice) choices.push(choice);
    }
    if (choices.length > 0) await this.#deps.publish(choices.map(({ proof }) => proof));
    for (const { url } of choices) if (url) await this.#answer(account, url);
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

  /** Asks for the validation of a challenge. An authority may refuse a second request if the first has arrived. */
  async #answer({ session, signer }: Account, url: string): Promise<void> {
    await session.post(url, signer, {}).catch(async (error) => {
      const { status } = parsed(await session.postOnce(url, signer), v.object({ status: v.string() }));
      if (status === 'pending') throw error;
    });
  }

  /** Returns `undefined` if the account has proved control of the name recently. */
  async #choose(
    { session, signer }: Account,
    authorization: string,
    order: CertificateOrder,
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

  /** Reads an order or an authorization until the authority has finished with it, and shows no `outdated` status. */
  async #poll<S extends v.GenericSchema<unknown, { status: string }>>(
    { session, signer }: Account,
    url: string,
    schema: S,
    outdated: readonly string[] = [],
  ): Promise<v.InferOutput<S>> {
    const deadline = performance.now() + PROCESSING_MS;
    for (let pauseMs = FIRST_POLL_MS; ; pauseMs *= 2) {
      const response = await session.post(url, signer);
      const found = parsed(response, schema);
      if (!['pending', 'processing', ...outdated].includes(found.status)) return found;
      if (performance.now() > deadline)
        throw new PresageError(
          'ACME_UNREACHABLE',
          `${url} is still ${found.status} after ${PROCESSING_MS / 1000} s`,
        );
      const delayMs = Math.min(Math.max(retryAfterMs(response) ?? 0, pauseMs), LAST_POLL_MS);
      // Ignore an abort here, because the next request throws it.
      await sleep(delayMs, undefined, { signal: this.#deps.signal }).catch(() => undefined);
    }
  }
}

async function createOrder(
  { session, signer }: Account,
  { names, replaces }: CertificateOrder,
): Promise<AcmeResponse> {
  const { newOrder, renewalInfo } = session.directory;
  const identifiers = names.map((value) => ({ type: 'dns', value }));
  const id = renewalInfo && replaces && renewalId(replaces);
  try {
    return await session.post(newOrder, signer, { identifiers, ...(id && { replaces: id }) });
  } catch (error) {
    // Retry without `replaces`, which the authority refuses if another order has used it or no name has stayed.
    if (!id || codeOf(error) !== 'ACME_REFUSED') throw error;
    return session.post(newOrder, signer, { identifiers });
  }
}
