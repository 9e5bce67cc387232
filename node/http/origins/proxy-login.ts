import type { Config } from '../../config/config.ts';
import { OutgoingProxy, type ProxyLogin, type ProxySettings } from '../../platform/outgoing-proxy.ts';
import { Secrets, secretsDirectory } from './secrets.ts';

/** The table `proxy` as plain data, which HTTP threads get too. */
export interface ProxyOptions extends ProxySettings {
  readonly secret: string | undefined;
  /** See `secretsDirectory`. */
  readonly directory: string | undefined;
}

export function proxyOptionsOf(config: Config): ProxyOptions | undefined {
  const { url, secret, except } = config.proxy;
  return url === undefined ? undefined : { url, secret, except, directory: secretsDirectory(config) };
}

/** Returns the outgoing proxy, if there is one. It reads its secret again when the proxy refuses it. */
export function openProxy(options: ProxyOptions | undefined, shared?: Secrets): OutgoingProxy | undefined {
  if (!options) return undefined;
  const { secret, directory } = options;
  return new OutgoingProxy(
    options,
    secret === undefined ? undefined : loginOf(secret, shared ?? new Secrets(directory)),
  );
}

const loginOf = (secret: string, secrets: Secrets): ProxyLogin => ({
  read: () => secrets.valueOf({ kind: 'proxy', secret }),
  refused(used) {
    secrets.refusedByProxy(secret);
    return secrets.isRenewed({ kind: 'proxy', secret }, used);
  },
  accepted: () => secrets.accepted(secret),
});
