import { X509Certificate } from 'node:crypto';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { Certificate } from '../../../protocol/cluster/membership/certificate.ts';
import { coded } from '../../../protocol/core/errors.ts';
import { loadIdentity } from '../../cluster/identity.ts';
import { presetProblems } from '../../cluster/outdated-presets.ts';
import { type Config, isLoopback } from '../../config/config.ts';
import { tcpListeners } from '../../config/listeners.ts';
import { readTls } from '../../http/tls/certificates.ts';
import { instant, span } from '../../platform/terminal.ts';
import type { DaemonReport } from './daemon.ts';
import { type Finding, failure, findingOf, ok, warning } from './finding.ts';

/** Remaining validity below which a certificate gets a warning, ms. */
const RENEW_MS = 14 * 86_400_000;

function checkExpiry(subject: string, expiry: number, remedy: string): Finding {
  const remainingMs = expiry - Date.now();
  if (remainingMs <= 0) return failure(`${subject} expired at ${instant(expiry)}`, remedy);
  if (remainingMs < RENEW_MS) return warning(`${subject} expires in ${span(remainingMs)}`, remedy);
  return ok(`${subject} is valid until ${instant(expiry)}`);
}

export const checkPopExpiry = (name: string, expiry: number): Finding =>
  checkExpiry(
    `the certificate of ${name}`,
    expiry,
    `Run \`presage keys renew ${name}\`, or renew all PoPs with --all.`,
  );

/** Checks that the PoP's certificate is valid, and that clients can reach the addresses in it. */
export function checkCertificate(
  { name, expiry, addressesV4, addressesV6, ports }: Certificate,
  { http }: Config,
): Finding[] {
  const findings = [checkPopExpiry(name, expiry)];
  const outside = [...addressesV4, ...addressesV6].find((host) => !isLoopback({ host, port: 0 }));
  if (
    outside &&
    !tcpListeners(http).some((own) => !isLoopback(own) && [ports.http, ports.https].includes(own.port))
  ) {
    findings.push(
      warning(
        `the certificate sends clients to ${outside} port ${ports.https || ports.http}, where Presage does not listen`,
        'Correct http.listen or the certificate, unless a proxy forwards that port.',
      ),
    );
  }
  return findings;
}

export async function checkTls(config: Config): Promise<Finding[]> {
  const remedy = 'Install a valid certificate with its key, and send SIGHUP.';
  try {
    const tls = await readTls(config);
    const chains = new Set((tls ? [tls, ...(tls.others ?? [])] : []).map(({ certificate }) => certificate));
    return [...chains].map((chain) => {
      const { subjectAltName, subject, validToDate } = new X509Certificate(chain);
      return checkExpiry(
        `the TLS certificate for ${subjectAltName ?? subject}`,
        validToDate.getTime(),
        remedy,
      );
    });
  } catch (error) {
    return [failure(coded(error).message, remedy)];
  }
}

/** Checks that the charter fits this PoP. Throws if founders or revocations would stop the daemon from starting. */
export async function checkCharter(
  charter: Charter,
  own: Certificate,
  config: Config,
  daemon: DaemonReport | undefined,
): Promise<Finding[]> {
  await loadIdentity(config, Date.now());
  const { version, regions, sites, countries } = charter;
  const findings = [ok(`version ${version} is signed by the operator of ${charter.cluster}`)];
  const warn = (message: string, remedy: string) => findings.push(warning(message, remedy));
  const renew = `presage keys renew ${own.name}`;
  if (sites.length === 0) warn('it has no site', 'Add one, and run `presage apply`.');
  if (!regions.includes(own.region))
    warn(
      `it lacks the region ${own.region} of this PoP`,
      `Add the region, or run \`${renew} --region REGION\`.`,
    );
  if (sites.some(({ zone }) => zone) && own.addressesV4.length + own.addressesV6.length === 0) {
    warn('DNS sends no clients to this PoP, because it has no address', `Run \`${renew} --address IP\`.`);
  }
  if (Object.keys(countries).length > 0 && !charter.nearest && config.geo.database === undefined) {
    warn('its countries have no effect', 'Set geo.database to a GeoIP country database.');
  }
  // A running daemon reports them itself.
  if (!daemon) findings.push(...[...presetProblems(sites)].map(findingOf));
  // A PoP obeys a charter at once. Consensus follows some epochs later, and needs no help.
  const decided =
    Math.max(daemon?.charterVersion ?? 0, daemon?.status.agreement?.charterVersion ?? 0) || version;
  if (decided < version)
    warn(`the cluster still uses version ${decided}`, 'Send SIGHUP to the daemon, and wait a few epochs.');
  if (decided > version)
    warn(
      `the cluster uses version ${decided}`,
      `Copy it to ${config.cluster.charter} to check its origins and zones.`,
    );
  return findings;
}
