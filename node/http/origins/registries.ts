import { hash } from 'node:crypto';
import * as v from 'valibot';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { withoutQuery } from '../../../protocol/sites/effective-rules.ts';
import { comparablePath } from '../../../protocol/sites/patterns.ts';
import { readingsOf } from '../../../protocol/sites/readings.ts';
import { codingOf, linesOf } from '../semantics/fields.ts';
import { type Attempt, type Send, withField } from './attempt.ts';
import { discard, ownResponse, shortText } from './bodies.ts';
import type { OriginResponse } from './origin.ts';
import { elsewhere } from './redirects.ts';
import type { Secrets } from './secrets.ts';

const LOGINS_MAX = 1_024;
/** Part of a token's lifetime for which it is used, so that none expires on its way. */
const USED_SHARE = 0.9;
const REPOSITORY = /\/v2\/([^?]+)\/(?:blobs|manifests|tags|referrers)\/[^/]+$/;
/** ECR refuses a password that is older than twelve hours with status 403 and this text. */
const EXPIRED = /authorization token (?:has expired|is invalid)/i;
const PING = [
  ['content-type', 'application/json'],
  ['docker-distribution-api-version', 'registry/2.0'],
] as const;

const token = v.optional(v.pipe(v.string(), v.regex(/^[!-~]*$/)));
/** The response of a token service. Without `expires_in`, a token lasts 60 s. */
const tokenResponse = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({ token, access_token: token, expires_in: v.fallback(v.pipe(v.number(), v.minValue(1)), 60) }),
);

/** A value of Authorization, and the monotonic time until which it is used, ms. */
interface Grant {
  readonly authorization: string;
  readonly until: number;
}

/** The answer to a challenge, which concurrent requests share. */
interface Login {
  readonly challenge: string;
  /** Resolves to `undefined` if the token service denies access to the repository. */
  readonly grant: Promise<Grant | undefined>;
}

/** Reads from container registries in the name of this PoP. Answers their challenges, and keeps a token per repository. */
export class Registries {
  readonly #secrets: Secrets;
  readonly #clock: Clock;
  readonly #send: Send;
  readonly #logins = new BoundedMap<string, Login>(LOGINS_MAX);

  constructor(secrets: Secrets, clock: Clock, send: Send) {
    this.#secrets = secrets;
    this.#clock = clock;
    this.#send = send;
  }

  async fetch(attempt: Attempt, secret: string | undefined): Promise<OriginResponse> {
    const path = withoutQuery(attempt.path);
    // Answer the ping here, because some registries issue no token without a repository.
    if (isPing(attempt)) return ownResponse(200, PING, '{}', this.#clock.now());
    // Hide the token service, or the client would get a token with the rights of this PoP.
    if (
      !attempt.fills &&
      readingsOf(path.slice(attempt.basePath.length)).map(comparablePath).some(isTokenService)
    )
      return ownResponse(404, [], '', this.#clock.now());
    const password = secret && this.#secrets.valueOf({ kind: 'registry', secret });
    const basic = password && `Basic ${Buffer.from(password).toString('base64')}`;
    const key = hash(
      'sha256',
      [attempt.site.id, attempt.server.url, basic, REPOSITORY.exec(path)?.[1]].join('\n'),
    );
    /** Replaces the login `used`, unless another request already has. */
    const renew = (used: Login | undefined, challenge: string): Login => {
      const present = this.#logins.get(key);
      if (present && present !== used) return present;
      const login = { challenge, grant: this.#answer(challenge, attempt, secret, basic) };
      this.#logins.set(key, login);
      login.grant.catch(() => this.#logins.get(key) === login && this.#logins.delete(key));
      return login;
    };
    const send = async (login: Login | undefined, sent = attempt) => {
      const grant = await login?.grant;
      return this.#send(grant ? withField(sent, 'authorization', grant.authorization) : sent);
    };

    let login = this.#logins.get(key);
    const held = await login?.grant;
    if (login && held && held.until <= this.#clock.monotonic()) login = renew(login, login.challenge);
    let response = await send(login);
    const challenge = challengeOf(response);
    if (challenge !== undefined) {
      discard(response);
      login = renew(login, challenge);
      response = await send(login);
    }
    if (secret && response.status === 403 && /^basic/i.test(login?.challenge ?? '')) {
      // Repeat as GET: only the body tells an expired password from a forbidden repository. A refusal costs no pull.
      if (attempt.method === 'HEAD' || codingOf(response.headers) !== 'identity') {
        discard(response);
        response = await send(login, withField({ ...attempt, method: 'GET' }, 'accept-encoding', 'identity'));
      }
      const text = await shortText(response);
      if (EXPIRED.test(text)) throw this.#secrets.refused(secret, 'it has expired');
      const type = response.headers.filter(([name]) => name === 'content-type');
      return ownResponse(403, type, response.status === 403 ? text : '', response.receivedAt);
    }
    if (response.status !== 401) {
      if (secret && response.status < 400) this.#secrets.accepted(secret);
      return response;
    }
    if (secret && /^basic/i.test(challenge ?? '')) {
      discard(response);
      throw this.#secrets.refused(secret, 'status 401');
    }
    // Send 403, because after a challenge the client would send its own credentials, which never reach the registry.
    return {
      ...response,
      status: 403,
      headers: response.headers.filter(([name]) => name !== 'www-authenticate'),
    };
  }

  async #answer(
    challenge: string,
    attempt: Attempt,
    secret: string | undefined,
    basic: string | undefined,
  ): Promise<Grant | undefined> {
    if (/^basic/i.test(challenge))
      return basic ? { authorization: basic, until: Number.POSITIVE_INFINITY } : undefined;
    const url = tokenUrl(challenge, attempt);
    // Drop the client's signal, because other requests wait for this token too.
    const { signal: _signal, queued: _queued, ...shared } = elsewhere(attempt, url);
    const response = await this.#send({
      ...shared,
      ...(url.origin === attempt.server.url && { server: attempt.server, host: attempt.host }),
      method: 'GET',
      headers: [['user-agent', 'Presage'], ...(basic ? [['authorization', basic] as const] : [])],
    });
    const { status } = response;
    const body = v.safeParse(tokenResponse, await shortText(response));
    if (status === 401 && secret) throw this.#secrets.refused(secret, 'status 401 of the token service');
    if (status >= 400 && status <= 404) return undefined;
    const value = body.success && status === 200 && (body.output.token || body.output.access_token);
    if (!value) throw unusable(`the token service responded with status ${status}, and without a token`);
    const until = this.#clock.monotonic() + USED_SHARE * 1000 * body.output.expires_in;
    return { authorization: `Bearer ${value}`, until };
  }
}

/** Whether a client asks if it must log in. */
export const isPing = ({ path, basePath }: Attempt): boolean => withoutQuery(path) === `${basePath}/v2/`;

/** Covers the paths that the preset passes on for the registry's own users. */
const isTokenService = (path: string): boolean =>
  /\/(?:token|auth)\/?$/i.test(path) && !/^\/v2\/.+\/manifests\/\w+$/.test(path);

const challengeOf = ({ status, headers }: OriginResponse): string | undefined =>
  status === 401
    ? linesOf(headers, 'www-authenticate').find((line) => /^(?:basic|bearer)\b/i.test(line))
    : undefined;

/** Returns the request for a token that a bearer challenge describes. */
function tokenUrl(challenge: string, { server, path, clientHost }: Attempt): URL {
  const parameters = new Map(
    [...challenge.matchAll(/\b(realm|service|scope)=(?:"([^"]*)"|([^\s,]*))/gi)].map(
      ([, name = '', quoted, plain]) => [name.toLowerCase(), quoted ?? plain ?? ''],
    ),
  );
  const realm = URL.parse(parameters.get('realm') ?? '');
  // A token service on the site's own name is part of the origin.
  const url =
    realm?.host === clientHost && !server.named ? new URL(server.url + realm.pathname + realm.search) : realm;
  const isSafe = url?.protocol === 'https:' || (url?.protocol === 'http:' && server.url.startsWith('http:'));
  if (!url || !isSafe)
    throw unusable('the realm of the challenge is no URL, or lacks the TLS of the registry');
  const service = parameters.get('service');
  if (service) url.searchParams.set('service', service);
  const repository = REPOSITORY.exec(withoutQuery(path))?.[1];
  // Derive a missing scope from the path. Clients do so too, so some registries state none.
  const scopes = parameters.get('scope') || (repository && `repository:${repository}:pull`);
  for (const scope of scopes?.split(' ') ?? []) url.searchParams.append('scope', scope);
  return url;
}

const unusable = (message: string): PresageError =>
  new PresageError('ORIGIN_PROTOCOL', message, { proxyStatus: 'http_protocol_error' });
