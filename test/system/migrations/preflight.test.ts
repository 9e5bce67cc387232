import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { EventHub } from '../../../node/admin/rpc/events.ts';
import { explainConfig } from '../../../node/config/config.ts';
import { flagOf, PATHS, specOf } from '../../../node/config/keys.ts';
import { openDaemon } from '../../../node/daemon/daemon.ts';
import { MetricsRegistry } from '../../../node/platform/metrics.ts';
import { pathOf } from '../../compat/releases/fixtures.ts';
import { scratch } from '../../e2e/daemon.ts';
import { execute } from '../../support/package.ts';
import { freePort } from '../../support/ports.ts';
import { silentLog } from '../../support/step-clock.ts';

const MISSING = 'missing/file';
const TAKEN = 'TAKEN';
const FREE = '127.0.0.1:0';

/** Settings with which a start fails. The first key of each is the one at fault. */
const FAULTS: readonly Readonly<Record<string, string>>[] = [
  ...['http', 'dns', 'rpc', 'purge', 'metrics'].map((section) => ({ [`${section}.listen`]: TAKEN })),
  { 'p2p.listen': '/ip4/127.0.0.1/tcp/PORT' },
  { 'p2p.transfer': TAKEN },
  { 'ingest.syslog': TAKEN },
  { 'signals.webhook.listen': TAKEN, 'signals.webhook.secret': 'fra1/rpc.token' },
  { 'signals.webhook.secret': MISSING, 'signals.webhook.listen': FREE },
  { 'http.listen': `unix:${MISSING}` },
  { 'http.tls.certificate': MISSING, 'http.tls.key': MISSING },
  { 'purge.tls.certificate': MISSING, 'purge.tls.key': MISSING, 'purge.listen': FREE },
  { 'accessLog.file': MISSING, 'accessLog.format': 'json' },
  { 'front.kind': 'nginx' },
  ...['http.tls.directory', 'geo.database'].map((key) => ({ [key]: MISSING })),
  ...['dns.zoneFiles', 'dns.dnssec'].map((key) => ({ [key]: 'operator/charter.pem' })),
  ...['key', 'certificate', 'charter', 'founders'].map((file) => ({ [`cluster.${file}`]: MISSING })),
  { 'cluster.revocations': 'operator/charter.pem' },
];

/** Files and addresses that a start does not open. */
const UNOPENED = /^(dataDir|front\.|dns\.resolver|secrets\.)/;

describe('A start that fails on the data directory of 429bf85', () => {
  const cwd = scratch(afterAll);
  const [tcp, udp] = [createServer(), createSocket('udp4')];
  let port = 0;

  beforeAll(async () => {
    await execute('tar', ['--extract', '--file', pathOf('429bf85', 'state.tar.gz'), '--directory', cwd]);
    await once(tcp.listen(await freePort(), '127.0.0.1'), 'listening');
    port = (tcp.address() as AddressInfo).port;
    await once(udp.bind(port, '127.0.0.1'), 'listening');
  });
  afterAll(() => {
    tcp.close();
    udp.close();
  });

  it.each(FAULTS)('migrates nothing with %j', async (fault) => {
    const settings = {
      dataDir: 'fra1',
      ...{ 'http.listen': FREE, 'dns.listen': FREE, 'p2p.listen': '/ip4/127.0.0.1/tcp/0' },
      ...{ 'cluster.key': 'operator/fra1.key', 'cluster.certificate': 'operator/fra1.pem' },
      ...{ 'cluster.charter': 'operator/charter.pem', 'cluster.founders': 'operator/founders.pem' },
      ...fault,
    };
    const flags = Object.entries(settings).map(([key, value]) => [
      flagOf(key),
      value.replace(TAKEN, '127.0.0.1:PORT').replace('PORT', String(port)),
    ]);
    const explained = explainConfig({ flags: Object.fromEntries(flags), env: {}, cwd });
    const deps = { log: silentLog, metrics: new MetricsRegistry(), events: new EventHub(Date.now) };
    const started = openDaemon(explained.config, {
      ...deps,
      explained,
      failed: () => undefined,
      restart: () => undefined,
    });
    await expect(started.then((daemon) => daemon.close())).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
    expect(existsSync(join(cwd, 'fra1/format.json'))).toBe(false);
  });

  it('is tried with every file and address of the configuration', () => {
    const opened = PATHS.filter(
      (key) => ['PATH', 'HOST:PORT'].includes(specOf(key).kind.placeholder) && !UNOPENED.test(key),
    );
    expect(FAULTS.flatMap(Object.keys)).toEqual(expect.arrayContaining(opened));
  });
});
