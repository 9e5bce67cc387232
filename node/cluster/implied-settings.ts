import { isIP } from 'node:net';
import type { Config, ConfigSources, Explained } from '../config/config.ts';
import { explainConfig } from '../config/config.ts';
import { dnsListeners, isOwnAddress, outerAddresses } from '../config/implied.ts';
import { hasCertificates } from '../config/listeners.ts';
import { endpointOf } from '../config/transfer.ts';
import { printEndpoint } from '../config/units.ts';
import type { Membership } from './files.ts';
import { loadIdentity } from './identity.ts';
import { isWildcard } from './standalone.ts';

// The certificate of a PoP says at which addresses and ports clients reach it. Where the PoP must listen for that
// depends on its machine, which may be behind NAT, or get another address. So joining writes no listeners. They follow
// from the certificate and the machine at each start, and every setting that is written anywhere goes before them.

/** Like `explainConfig`, with the defaults that `cluster.autoListen` implies. */
export async function explainPop(sources: ConfigSources): Promise<Explained> {
  const written = explainConfig(sources);
  const { config } = written;
  if (config.cluster.autoListen === 'off' || config.cluster.certificate === undefined) return written;
  // Whatever uses the files reports their errors, and `doctor` continues after them.
  const { membership } = (await loadIdentity(config, Date.now()).catch(() => undefined)) ?? {};
  if (!membership) return written;
  const origins = membership.charter?.charter.sites.map(({ origin }) => origin);
  return explainConfig({ ...sources, implied: impliedBy(membership, config), origins });
}

function impliedBy({ own, charter }: Membership, { http, p2p }: Config): ConfigSources['implied'] {
  const { addressesV4, addressesV6, ports } = own;
  const addresses = [...addressesV4, ...addressesV6];
  const at = (scheme: string, port: number) =>
    port === 0
      ? []
      : [`${scheme}://${printEndpoint({ host: addressesV6.length > 0 ? '::' : '0.0.0.0', port })}`];
  const hasTls = hasCertificates(http) || charter?.charter.sites.some(({ certificate }) => certificate);
  const listeners = [...at('http', ports.http), ...(hasTls ? at('https', ports.https) : [])];
  const [listener] = p2p.listen.map(endpointOf);
  const isBehindNat = listener?.port && isWildcard(listener.host) && !addresses.every(isOwnAddress);
  // The machine's own addresses follow, because the public one may be a load balancer that passes only clients.
  const announced = new Set([...addresses, ...outerAddresses()]);
  return {
    'http.listen': listeners.length > 0 ? listeners : 'off',
    'dns.listen': ports.dns === 0 ? 'off' : dnsListeners(addresses, ports.dns),
    ...(isBehindNat && {
      'p2p.announce': [...announced].map((host) => `/ip${isIP(host)}/${host}/tcp/${listener.port}`),
    }),
  };
}
