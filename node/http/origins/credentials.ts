import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { firstOf } from '../semantics/fields.ts';
import { type Attempt, isRepeatable, type Routed, type Send, withField } from './attempt.ts';
import { discard } from './bodies.ts';
import type { OriginResponse } from './origin.ts';
import { isPing, Registries } from './registries.ts';
import { Buckets } from './s3.ts';
import type { SecretName, Secrets } from './secrets.ts';

/** The region that most S3 servers without regions expect. */
const DEFAULT_REGION = 'us-east-1';

/** Adds the credentials of `originAuth`. It comes last, because a signature covers the host, path and time of one attempt. */
export function withCredentials(secrets: Secrets, clock: Clock, send: Send): Send {
  const registries = new Registries(secrets, clock, send);
  const buckets = new Buckets(secrets, clock, send);
  const signed: Send = async (attempt) => {
    const { kind, secret, name, region = DEFAULT_REGION } = attempt.settings.originAuth ?? {};
    if (kind === 'registry') return registries.fetch(readOnly(attempt), secret);
    if (kind === 's3')
      return isPreflight(attempt)
        ? buckets.fetch(anonymous(attempt), { region, secret: undefined })
        : buckets.fetch(readOnly(attempt), { region, secret });
    return send(
      kind && secret && name ? withField(attempt, name, secrets.valueOf({ kind, secret })) : attempt,
    );
  };
  /** Tokens expire, and what renews their files sends no signal. */
  const renewing = async (attempt: Attempt, name: SecretName): Promise<OriginResponse> => {
    const used = secrets.valueOf(name);
    const mayRepeat = () => secrets.isRenewed(name, used) && isRepeatable(attempt);
    try {
      const response = await signed(attempt);
      if ((response.status !== 401 && response.status !== 403) || !mayRepeat()) return response;
      discard(response);
    } catch (error) {
      if (codeOf(error) !== 'ORIGIN_SECRET' || !mayRepeat()) throw error;
    }
    return signed(attempt);
  };
  return (attempt) => {
    const { originAuth: auth, authorize } = attempt.settings;
    // If the origin authorizes each client, a proxied request must not get the credentials of this PoP.
    if (!auth?.kind || (authorize && !(attempt.fills && auth.secret))) return send(attempt);
    const { kind, secret } = auth;
    return secret && !(kind === 'registry' && isPing(attempt))
      ? renewing(attempt, { kind, secret })
      : signed(attempt);
  };
}

/** Buckets answer the preflights of CORS without a signature. */
const isPreflight = ({ method, headers, body, upgrade }: Attempt): boolean =>
  method === 'OPTIONS' &&
  !body &&
  !upgrade &&
  firstOf(headers, 'access-control-request-method') !== undefined;

const anonymous = <R extends Routed>(attempt: R): R => ({
  ...attempt,
  headers: attempt.headers.filter(([name]) => name !== 'authorization'),
});

/** Throws `HTTP_FORBIDDEN` for a write, which any client could otherwise send with the rights of this PoP. */
export function readOnly<R extends Routed>(attempt: R): R {
  if (isRepeatable(attempt) && !attempt.upgrade) return anonymous(attempt);
  throw new PresageError('HTTP_FORBIDDEN', 'this site allows only GET and HEAD, without a body', {
    status: 405,
    field: 'allow: GET, HEAD',
  });
}
