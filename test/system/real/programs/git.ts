import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { freePort } from '../../../support/ports.ts';
import type { Stage } from '../stage.ts';
import { startNginx } from './nginx.ts';

export const GIT_PROGRAMS = ['git', 'git-lfs', 'fcgiwrap', 'nginx'];

/** Starts the batch API of git-lfs, which sends clients to `url` for each object. Returns its port. */
async function startBatchApi(stage: Stage, url: string): Promise<number> {
  const server = createServer(async (request, response) => {
    const batch = (await json(request)) as { operation: string; objects: { oid: string }[] };
    const objects = batch.objects.map((object) => ({
      ...object,
      actions: { [batch.operation]: { href: `${url}/objects/${object.oid}` } },
    }));
    response.setHeader('content-type', 'application/vnd.git-lfs+json').end(JSON.stringify({ objects }));
  });
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  stage.defer(() => server.close());
  return (server.address() as AddressInfo).port;
}

/** Starts a server with the empty repository `/project.git`, to which all may push. Returns its port. */
export async function startGitServer(stage: Stage, url: string): Promise<number> {
  const root = stage.folder('git');
  await stage.run('git', ['init', '--bare', '--initial-branch=main', join(root, 'project.git')]);
  const backend = join((await stage.run('git', ['--exec-path'])).trim(), 'git-http-backend');
  const port = await freePort();
  await stage.serve(port, 'fcgiwrap', ['-s', `tcp:127.0.0.1:${port}`]);
  return startNginx(
    stage,
    `client_max_body_size 0;
    location /objects/ { root ${root}; dav_methods PUT; create_full_put_path on; }
    location = /project.git/info/lfs/objects/batch { proxy_pass http://127.0.0.1:${await startBatchApi(stage, url)}; }
    location / {
      fastcgi_pass 127.0.0.1:${port}; fastcgi_param REMOTE_USER guest; include /etc/nginx/fastcgi_params;
      fastcgi_param SCRIPT_FILENAME ${backend}; fastcgi_param PATH_INFO $uri;
      fastcgi_param GIT_PROJECT_ROOT ${root}; fastcgi_param GIT_HTTP_EXPORT_ALL 1;
    }`,
  );
}
