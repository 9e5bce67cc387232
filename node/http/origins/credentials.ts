import { PresageError } from '../../../protocol/errors.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import { type Attempt, isRepeatable, type Send, withField } from './attempt.ts';
import { Registries } from './registries.ts';
import { fetchObject } from './s3.ts';
import type { Secrets } from './secrets.ts';

/** The region that most S3 servers without regions expect. */
const DEFAULT_REGION = 'us-east-1';

/** Adds the credentials of `originAuth`. It comes last, because a signature covers the host, path and time of one attempt. */
export function withCredentials(secrets: Secrets, clock: Clock, send: Send): Send {
  const registries = new Registries(secrets, clock, send);
  const signed: Send = async (attempt) => {
    const { originAuth: auth, authorize } = attempt.settings;
    // If the origin judges clients, no request that is passed on may get the rights of this PoP.
    if (!auth?.kind || (authorize && !(attempt.fills && auth.secret))) return send(attempt);
    const { kind, secret, name, region = DEFAULT_REGION } = auth;
    if (kind === 'registry') return registries.fetch(readOnly(attempt), secret);
    if (kind === 's3') return fetchObject(readOnly(attempt), { region, secret }, { secrets, clock, send });
    return send(secret && name ? withField(attempt, name, secrets.valueOf({ kind, secret })) : attempt);
  };
  return (attempt) => (attempt.settings.originAuth?.kind ? signed(attempt) : send(attempt));
}

/** Any client could otherwise write with the rights of the secret. */
function readOnly(attempt: Attempt): Attempt {
  if (isRepeatable(attempt) && !attempt.upgrade)
    return { ...attempt, headers: attempt.headers.filter(([name]) => name !== 'authorization') };
  throw new PresageError('HTTP_FORBIDDEN', 'this site allows only GET and HEAD, without a body', {
    status: 405,
    field: 'allow: GET, HEAD',
  });
}
