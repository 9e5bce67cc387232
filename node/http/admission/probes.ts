import type { OwnResponse, RequestHead } from '../messages/messages.ts';

/** Path of the probes on the HTTP port, where all other paths belong to the sites. */
export const HEALTH_PATH = '/.well-known/presage/health';

/** `live` asks whether the process responds, `ready` whether it should get new clients. */
type Probe = 'live' | 'ready';

const PROBES = new Map<string, Probe>([
  ['/healthz', 'live'],
  ['/readyz', 'ready'],
  [HEALTH_PATH, 'ready'],
  [`${HEALTH_PATH}/healthz`, 'live'],
  [`${HEALTH_PATH}/readyz`, 'ready'],
]);
/** HAProxy probes with OPTIONS by default. */
const METHODS = new Set(['GET', 'HEAD', 'OPTIONS']);

/** Returns the response if the request is a probe. `whyNotReady` must reveal no details, because probes need no token. */
export function answerProbe(
  { method = '', url = '' }: Pick<RequestHead, 'method' | 'url'>,
  whyNotReady: () => string | undefined,
): OwnResponse | undefined {
  const probe = PROBES.get(url.split('?', 1)[0] ?? '');
  if (!probe || !METHODS.has(method)) return undefined;
  const reason = probe === 'ready' ? whyNotReady() : undefined;
  return {
    status: reason === undefined ? 200 : 503,
    fields: [
      ['content-type', 'application/json'],
      ['cache-control', 'no-store'],
    ],
    text: `${JSON.stringify({ [probe]: reason === undefined, reason })}\n`,
  };
}
