import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import { userInfo } from 'node:os';
import { basename, join } from 'node:path';
import type { ConfigFile } from '../../../node/http/front/kinds/adapter.ts';
import type { FrontKind } from '../../../protocol/purge/invalidation/fronts.ts';
import { installed, PATH } from '../../support/programs.ts';

export const PROGRAMS: Readonly<Record<FrontKind, string>> = {
  nginx: 'nginx',
  varnish: 'varnishd',
  ats: 'traffic_server',
  lease: 'haproxy',
};
const env = { ...process.env, PATH };

export const isInstalled = (kind: FrontKind): boolean => installed(PROGRAMS[kind]);

export interface Place {
  readonly directory: string;
  readonly port: number;
  /** nginx also serves HTTP/2 over TLS. */
  readonly tlsPort: number;
}

type Write = (name: string, content: string) => void;

/** Installs the generated files below a directory, and returns the commands to run there. */
const INSTALL: Record<FrontKind, (place: Place, files: readonly ConfigFile[], write: Write) => string[]> = {
  nginx({ directory, tlsPort }, [file], write) {
    const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
      (name) => `${name}_temp_path tmp;`,
    );
    write(
      'nginx.conf',
      `user ${userInfo().username}; daemon off; pid pid; worker_processes 2; events {}
      http { access_log off; open_file_cache max=100; ${temporary.join(' ')}\n${file?.content} }`,
    );
    mkdirSync(join(directory, 'presage.d'), { recursive: true });
    write(
      'presage.d/tls.conf',
      `listen 127.0.0.1:${tlsPort} ssl http2; ssl_certificate tls.pem; ssl_certificate_key tls.key; keepalive_requests 10000000;`,
    );
    const request = 'req -x509 -newkey ed25519 -nodes -subj /CN=front -keyout tls.key -out tls.pem';
    spawnSync('openssl', request.split(' '), { cwd: directory });
    return [`nginx -p ${directory} -c nginx.conf -e stderr`];
  },
  varnish({ directory, port }, [file], write) {
    write('default.vcl', file?.content ?? '');
    const compiler = `-p 'cc_command=exec cc -O0 -fpic -shared -o %o %s'`;
    const logger = /^# (varnishncsa .*)/m.exec(file?.content ?? '')?.[1];
    return [
      `varnishd -j none -F -n ${directory}/run -a 127.0.0.1:${port} -f ${directory}/default.vcl -p thread_pool_min=20 -p timeout_idle=600 ${compiler}`,
      ...(logger ? [`${logger} -n ${directory}/run -t off`] : []),
    ];
  },
  ats({ directory }, files, write) {
    cpSync('/etc/trafficserver', directory, { recursive: true });
    const records = [
      'admin.user_id STRING #-1',
      'crash_log_helper STRING NULL',
      'log.max_space_mb_headroom INT 1',
      'diags.output.error STRING E',
      'diags.output.fatal STRING E',
    ];
    for (const { path, content } of files) {
      const extra = path.endsWith('records.config')
        ? records.map((line) => `CONFIG proxy.config.${line}\n`)
        : [];
      write(basename(path), content.replace('/var/cache/trafficserver', directory) + extra.join(''));
    }
    write('storage.config', `${directory} 144M\n`);
    const own = ['sysconfdir', 'localstatedir', 'runtimedir', 'logdir', 'cachedir', 'datadir'];
    write(
      'runroot.yaml',
      `prefix: /usr\nlibexecdir: /usr/lib/trafficserver/modules\n${own.map((name) => `${name}: ${directory}\n`).join('')}`,
    );
    return [`traffic_server --run-root=${directory}/runroot.yaml`];
  },
  lease(_place, [file], write) {
    // There is no syslog daemon. On a file descriptor, several threads would drop lines.
    const content = file?.content.replace('/dev/log len 9000', 'stdout format raw');
    write('haproxy.cfg', `global\n  nbthread 1\n  maxconn 500\n${content}`);
    return ['haproxy -db -f haproxy.cfg >> hits.log'];
  },
};

/** Runs a real cache with a generated configuration. */
export function startProgram(kind: FrontKind, place: Place, files: readonly ConfigFile[]) {
  const { directory: cwd } = place;
  let output = '';
  const children = INSTALL[kind](place, files, (name, content) =>
    writeFileSync(join(cwd, name), content),
  ).map((command) =>
    spawn('sh', ['-c', `exec ${command}`], { cwd, env, stdio: ['ignore', 'ignore', 'pipe'] }),
  );
  for (const child of children)
    child.stderr.on('data', (chunk) => {
      output += chunk;
    });
  const stop = async (child: ChildProcess) => child.kill() && once(child, 'exit');
  return {
    stop: () => Promise.all(children.map(stop)),
    /** Returns the error output if a process has ended. */
    failure: () =>
      children.some(({ exitCode, signalCode }) => exitCode !== null || signalCode) ? output : undefined,
  };
}
