import { userInfo } from 'node:os';
import { freePort } from '../../../support/ports.ts';
import { type Stage, writeFiles } from '../stage.ts';

/** With the default of 512, a proxy drops clients once some 250 requests wait for a slow origin. */
const CONNECTIONS = 4_096;

/** Starts nginx with Debian's defaults, the directives of one server, and those for `http`. Returns its port. */
export async function startNginx(stage: Stage, server: string, http = ''): Promise<number> {
  const directory = stage.folder('nginx');
  const port = await freePort();
  const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
    (name) => `${name}_temp_path tmp;`,
  );
  writeFiles(directory, {
    'nginx.conf': `user ${userInfo().username}; daemon off; pid pid; events { worker_connections ${CONNECTIONS}; }
      http {
        include /etc/nginx/mime.types; default_type application/octet-stream;
        access_log off; gzip on; ${temporary.join(' ')} ${http}
        server { listen 127.0.0.1:${port}; ${server} }
      }`,
  });
  await stage.serve(port, 'nginx', ['-p', directory, '-c', 'nginx.conf', '-e', 'stderr']);
  return port;
}
