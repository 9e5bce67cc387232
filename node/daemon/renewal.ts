import { join } from 'node:path';
import type { OperatorHandler } from '../../protocol/admin/operator/handler.ts';
import { RENEW_CALL } from '../../protocol/admin/operator/renewal.ts';
import { coded } from '../../protocol/core/errors.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { decodeCertificateFile, encodeCertificateFile, readText, writePrivate } from '../cluster/files.ts';
import { type Identity, RENEWED_FILE } from '../cluster/identity.ts';
import type { Config } from '../config/config.ts';
import type { OnClose, Pop } from './pop.ts';

interface Parts extends Pick<Pop, 'operator'> {
  readonly config: Config;
  readonly identity: Identity;
  readonly operatorHandler: OperatorHandler;
}

/** Takes renewed certificates from the operator's calls, and from `cluster.certificate` on SIGHUP. */
export function followRenewals(
  { config, identity: { membership }, operator, operatorHandler }: Parts,
  { clock, log }: World,
  onClose: OnClose,
): void {
  const path = config.cluster.certificate;
  if (!membership || path === undefined) return;
  const own = operator.certificate;
  own.watch(({ certificate }) =>
    log.info('certificate renewed', { expiry: new Date(certificate.expiry).toISOString() }),
  );
  // Writes share one draft file, so they must not overlap.
  let saved = Promise.resolve();
  const save = () =>
    writePrivate(
      join(config.dataDir, RENEWED_FILE),
      encodeCertificateFile(membership.cluster, own.current.signed),
    );
  operatorHandler.handle(RENEW_CALL, (signed) => {
    own.install(signed, clock.now());
    saved = saved.then(save, save);
    return saved;
  });
  const reread = async () => {
    try {
      const { certificate } = decodeCertificateFile(await readText(path, 'cluster.certificate'), path);
      own.install(certificate, clock.now());
    } catch (thrown) {
      const { code, message } = coded(thrown);
      log.error('cluster.certificate was not taken; keeping the current one', { code, reason: message });
    }
  };
  process.on('SIGHUP', reread);
  onClose('certificate file', () => void process.off('SIGHUP', reread));
}
