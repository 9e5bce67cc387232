import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { table } from '../../node/platform/terminal.ts';
import { type Daemon, http, startDaemon } from '../e2e/daemon.ts';
import { FileOrigin, MIB } from '../support/file-origin.ts';
import { freePort } from '../support/ports.ts';
import { startNginx } from '../system/real/programs/nginx.ts';
import { Stage, writeFiles } from '../system/real/stage.ts';
import type { BenchOptions, BenchResult } from './bench.ts';

// A download manager with 16 ranges meets a speed and a volume. aria2 has only HTTP/1.1, so curl plays it over HTTP/2.

const [FILE_MIB, SPEED_MIB, VOLUME_MIB] = [32, 2, 100];
const [RANGES, HTTP2_CONNECTIONS, THREADS] = [16, 4, 3];
const RULES = `[
  { header = ["user-agent=speed"], speed = "${SPEED_MIB}MiB/s" },
  { header = ["user-agent=volume"], volume = "${VOLUME_MIB}MiB/d" },
  { path = ["/passed*"], bypass = true },
]`;
const FILE = randomBytes(FILE_MIB * MIB);
const KINDS = ['hit', 'miss', 'passed'] as const;

/** Downloads a file from an address of the loopback network. Throws unless it gets all of it. */
type Download = (stage: Stage, url: string, agent: string, from: string) => Promise<Buffer>;

const aria2: Download = async (stage, url, agent, from) => {
  const cwd = stage.folder('aria2');
  const flags = ['--no-conf', '-q', `-x${RANGES}`, `-s${RANGES}`, '-k1M', '--file-allocation=none', '-ofile'];
  await stage.run('aria2c', [...flags, `--interface=${from}`, `--user-agent=${agent}`, url], { cwd });
  return readFileSync(join(cwd, 'file'));
};

const curl: Download = async (stage, url, agent, from) => {
  const [cwd, bytes] = [stage.folder('curl'), FILE.length / RANGES];
  const ranges = [...Array(RANGES).keys()];
  const flagsOf = (at: number) => [
    ...['--next', '-fsk', '--http2', '--interface', from, '-A', agent, '-o', `${at}`],
    ...['-r', `${at * bytes}-${(at + 1) * bytes - 1}`, url],
  ];
  const connections = [...Map.groupBy(ranges, (at) => at % HTTP2_CONNECTIONS).values()];
  const runs = connections.map((own) =>
    stage.run('curl', ['-qZ', ...own.flatMap(flagsOf).slice(1)], { cwd }),
  );
  await Promise.allSettled(runs);
  return Buffer.concat(ranges.map((at) => readFileSync(join(cwd, `${at}`))));
};

async function startServers(stage: Stage, origin: string) {
  const cwd = stage.folder('servers');
  const [key, certificate, securePort] = [join(cwd, 'key'), join(cwd, 'pem'), await freePort()];
  const request = 'req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout key -out pem';
  await stage.run('openssl', request.split(' '), { cwd });
  writeFiles(cwd, {
    'presage.toml': `[[sites]]\nid = "www"\nhosts = ["*"]\norigin = "${origin}"\nrules = ${RULES}`,
  });
  const ports = [await freePort(), await freePort()];
  const pop = await startDaemon(join(cwd, 'data'), [
    ...['--config', join(cwd, 'presage.toml'), '--http-threads', `${THREADS}`],
    ...['--http', `http://127.0.0.1:${ports[0]}`, '--http', `https://127.0.0.1:${ports[1]}`],
    ...['--http-tls-certificate', certificate, '--http-tls-key', key],
  ]);
  stage.defer(() => pop.stop('SIGKILL'));
  const plainPort = await startNginx(
    stage,
    `listen 127.0.0.1:${securePort} ssl http2; ssl_certificate ${certificate}; ssl_certificate_key ${key}; limit_rate $speed;
     location / { proxy_pass ${origin}; proxy_cache files; } location /passed { proxy_pass ${origin}; }`,
    `proxy_cache_path cache keys_zone=files:1m; map $http_user_agent $speed { speed ${SPEED_MIB}m; default 0; }`,
  );
  const urlsAt = (plain?: number, secure?: number) => [
    `http://127.0.0.1:${plain}`,
    `https://127.0.0.1:${secure}`,
  ];
  return { pop, ours: urlsAt(ports[0], ports[1]), nginx: urlsAt(plainPort, securePort) };
}

/** Returns the MiB that a PoP has sent to an address, once its threads have reported them. */
async function sentTo(pop: Daemon, address: string): Promise<number> {
  await pop.rpc('status');
  const { senders } = await pop.rpc<{ senders: { name: string; bytes: number }[] }>('top', {
    of: 'clients',
    limit: 200,
    spanMs: 3_600_000,
  });
  return (senders.find(({ name }) => name === address)?.bytes ?? 0) / MIB;
}

export async function run({ json }: BenchOptions): Promise<BenchResult> {
  const [stage, origin] = [new Stage(), new FileOrigin()];
  stage.defer(() => origin.close());
  try {
    const { pop, ours, nginx } = await startServers(stage, await origin.listen());
    let serial = 1;
    const newClient = () => `127.0.${++serial}.2`;
    async function urlOf(server: string, kind: string): Promise<string> {
      const path = `/${kind}-${++serial}`;
      origin.put(path, FILE);
      if (kind === 'hit') await stage.run('curl', ['-qfsk', '-o', '/dev/null', server + path]);
      return server + path;
    }
    async function speedOf(download: Download, url: string): Promise<number> {
      const startedAt = performance.now();
      if (!(await download(stage, url, 'speed', newClient())).equals(FILE))
        throw new Error(`${url} is corrupt`);
      return (1_000 * FILE_MIB) / (performance.now() - startedAt);
    }
    const rows = [];
    for (const [at, download] of [aria2, curl].entries())
      for (const kind of KINDS) {
        const speed = await speedOf(download, await urlOf(ours[at]!, kind));
        const ofNginx = await speedOf(download, await urlOf(nginx[at]!, kind));
        const from = newClient();
        const isWhole = (url: string) =>
          download(stage, url, 'volume', from).then(
            (got) => got.equals(FILE),
            () => false,
          );
        let files = 0;
        while (await isWhole(await urlOf(ours[at]!, kind))) files += 1;
        const { status } = await http({
          url: `${ours[0]}/`,
          headers: { 'user-agent': 'volume' },
          localAddress: from,
        });
        rows.push({
          client: download.name,
          kind,
          speed,
          ofNginx,
          files,
          status,
          sent: await sentTo(pop, from),
        });
      }
    const titles = [
      'client',
      'response',
      `>MiB/s of ${SPEED_MIB}`,
      '>nginx',
      '>whole files',
      '>then',
      `>MiB of ${VOLUME_MIB}`,
    ];
    const cells = rows.map((row) =>
      Object.values(row).map((value) =>
        typeof value === 'number' ? String(Number(value.toFixed(2))) : value,
      ),
    );
    if (!json) process.stdout.write(`${table(titles, cells)}\n`);
    const runs = rows.map(({ speed }) => speed);
    const [most, peer] = [Math.max(...runs), Math.max(...rows.map(({ ofNginx }) => ofNginx))];
    return { name: 'limits', unit: 'MiB/s', ours: most, peer, ratio: most / peer, runs, rows };
  } finally {
    await stage.close();
  }
}
