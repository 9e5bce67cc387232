import type { KeyObject } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Grant, openGrant } from '../../../protocol/cluster/joining/grant.ts';
import { checkExpiry, type Token } from '../../../protocol/cluster/joining/invitation.ts';
import { JoinRelay } from '../../../protocol/cluster/joining/relay.ts';
import { popIdOf } from '../../../protocol/cluster/membership/pop-key.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import { encode } from '../../../protocol/core/wire/codec.ts';
import { hostRelay, openRelayClient, POLL_MS, type RelayOutcome } from './relays.ts';

/** Maximum time for which a founder keeps relaying after it has received its own grant, ms. */
const LINGER_MS = 10_000;

export interface JoinApplication {
  readonly token: Token;
  /** The PoP's private key. */
  readonly key: KeyObject;
  /** The signed request. */
  readonly request: Uint8Array;
  /** Multiaddrs on which a founder relays requests. */
  readonly listen: readonly string[];
  /** Maximum wait, ms. The token's expiry also ends it. */
  readonly timeoutMs: number;
  readonly report: (progress: string) => void;
}

/** A way to submit the request. */
interface Route {
  readonly name: string;
  submit(): Promise<RelayOutcome>;
  close?(granted: boolean): Promise<void>;
}

/**
 * The new machine's side of joining: repeats the request at all relays until one returns the grant. Throws
 * `JOIN_TOKEN` if the token expires or all relays refuse it, and `JOIN_MISSING` after the timeout.
 */
export async function requestGrant(application: JoinApplication): Promise<Grant> {
  const { invitation } = application.token;
  const client = await openRelayClient();
  const own = invitation.founding ? await ownRelay(application) : undefined;
  const routes = invitation.bootstrap.map((name) => ({
    name,
    submit: () => client.call(name, ['submit', application.request]),
  }));
  const finished = new AbortController();
  let grant: Grant | undefined;
  try {
    const attempts = routes.map((route) => poll(route, application, finished.signal));
    // One faulty relay must not end the attempt.
    const remote = Promise.any(attempts).catch(({ errors }: AggregateError) => Promise.reject(errors[0]));
    grant = await Promise.race([remote, ...(own ? [poll(own, application, finished.signal)] : [])]);
    return grant;
  } finally {
    finished.abort();
    await Promise.all([client.close(), own?.close?.(grant !== undefined)]);
  }
}

async function poll(
  route: Route,
  { token, key, timeoutMs, report }: JoinApplication,
  signal: AbortSignal,
): Promise<Grant> {
  const deadline = performance.now() + timeoutMs;
  let before: RelayOutcome[0] | undefined;
  do {
    checkExpiry(token.invitation, Date.now());
    const [kind, detail] = await route.submit();
    signal.throwIfAborted();
    if (kind === 'granted') return openGrant(detail, key, token);
    if (kind !== before)
      report(`${route.name}: ${typeof detail === 'string' ? `${kind}: ${detail}` : 'waiting for approval'}`);
    if (kind === 'refused') throw new PresageError('JOIN_TOKEN', `the request was refused: ${detail}`);
    before = kind;
    await sleep(POLL_MS, undefined, { signal });
  } while (performance.now() < deadline);
  throw new PresageError('JOIN_MISSING', 'the request was not approved in time');
}

/** Starts a relay, and submits to it directly: behind NAT, a machine may not reach its own public address. */
async function ownRelay({
  token,
  key,
  request,
  listen,
  report,
}: JoinApplication): Promise<Route | undefined> {
  const relay = new JoinRelay(token.trust);
  const stop = await hostRelay(relay, listen).catch((error) => {
    const reason = /E[A-Z]{4,}/.exec(coded(error).message)?.[0] ?? 'failed';
    report(`Cannot listen on ${listen.join(', ')} (${reason}), so another machine must relay the request.`);
  });
  if (!stop) return undefined;
  const submit = async () => relay.receive(popIdOf(key), encode(['submit', request]), Date.now());
  return {
    name: 'this machine',
    submit,
    async close(granted) {
      const deadline = performance.now() + (granted ? LINGER_MS : 0);
      // The pause comes last, so that the final reply is sent before the relay stops.
      for (let needed = true; needed && performance.now() < deadline; await sleep(POLL_MS)) {
        needed = relay.isNeeded(Date.now() - 5 * POLL_MS);
      }
      await stop();
    },
  };
}
