import { createHash, randomBytes, sign, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { freePort } from '../../../support/ports.ts';
import { selfSigned } from '../../../support/self-signed.ts';
import { type Stage, writeFiles } from '../stage.ts';

export const REGISTRY_PROGRAMS = ['docker-registry', 'skopeo', 'tar'];

/** The last layer is large enough for slices. */
const LAYER_BYTES = [10_000, 300_000, 2_000_000, 12_000_000];
const OCI = 'application/vnd.oci.image';

const sha256 = (bytes: Buffer) => createHash('sha256').update(bytes).digest('hex');

export interface Image {
  readonly directory: string;
  /** Sorted hashes of the manifest, the configuration and the layers. */
  readonly hashes: readonly string[];
  /** Paths of the configuration and the layers within a repository. */
  readonly blobs: readonly string[];
}

/** Starts a container registry, by default an empty one that is open to all. Returns its port. */
export async function startRegistry(stage: Stage, settings: object = {}): Promise<number> {
  const directory = stage.folder('registry');
  const port = await freePort();
  const config = {
    version: '0.1',
    http: { addr: `127.0.0.1:${port}` },
    storage: { filesystem: { rootdirectory: directory } },
    ...settings,
  };
  writeFiles(directory, { 'config.yml': JSON.stringify(config) });
  const env = { AWS_EC2_METADATA_DISABLED: 'true' };
  await stage.serve(port, 'docker-registry', ['serve', join(directory, 'config.yml')], { env });
  return port;
}

/** Starts a service that issues tokens to one `USER:PASSWORD`. Returns the `auth` of a registry that trusts it. */
export async function startTokenService(stage: Stage, login: string): Promise<object> {
  const { certificate, key } = selfSigned(stage.folder('tokens'));
  const part = (value: object) => Buffer.from(JSON.stringify(value)).toString('base64url');
  const x5c = [new X509Certificate(readFileSync(certificate)).raw.toString('base64')];
  const server = createServer(({ url, headers }, response) => {
    if (headers.authorization !== `Basic ${btoa(login)}`) return void response.writeHead(401).end();
    const [type, name] = new URL(url ?? '', 'http://tokens.test').searchParams.get('scope')?.split(':') ?? [];
    const access = [{ type, name, actions: ['pull'] }];
    const claims = { iss: 'tokens', aud: 'registry', exp: Math.round(Date.now() / 1000) + 300, access };
    const text = `${part({ alg: 'ES256', x5c })}.${part(claims)}`;
    const signature = sign('sha256', Buffer.from(text), {
      key: readFileSync(key),
      dsaEncoding: 'ieee-p1363',
    });
    response.end(JSON.stringify({ token: `${text}.${signature.toString('base64url')}`, expires_in: 300 }));
  });
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  stage.defer(() => server.close());
  const realm = `http://127.0.0.1:${(server.address() as AddressInfo).port}/token`;
  return { token: { realm, service: 'registry', issuer: 'tokens', rootcertbundle: certificate } };
}

/** Writes an image with random layers, in the OCI layout. */
export async function buildImage(stage: Stage): Promise<Image> {
  const directory = stage.folder('image');
  const blob = (type: string, bytes: Buffer) => {
    writeFiles(directory, { [`blobs/sha256/${sha256(bytes)}`]: bytes });
    return { mediaType: `${OCI}.${type}`, digest: `sha256:${sha256(bytes)}`, size: bytes.length };
  };
  const json = (type: string, value: object) => blob(`${type}.v1+json`, Buffer.from(JSON.stringify(value)));
  const archives: Buffer[] = [];
  for (const size of LAYER_BYTES) {
    const cwd = stage.folder('layer');
    writeFiles(cwd, { data: randomBytes(size) });
    await stage.run('tar', ['-cf', 'layer.tar', 'data'], { cwd });
    archives.push(readFileSync(join(cwd, 'layer.tar')));
  }
  const rootfs = { type: 'layers', diff_ids: archives.map((archive) => `sha256:${sha256(archive)}`) };
  const manifest = json('manifest', {
    schemaVersion: 2,
    mediaType: `${OCI}.manifest.v1+json`,
    config: json('config', { architecture: 'amd64', os: 'linux', rootfs }),
    layers: archives.map((archive) => blob('layer.v1.tar+gzip', gzipSync(archive, { level: 0 }))),
  });
  writeFiles(directory, {
    'oci-layout': JSON.stringify({ imageLayoutVersion: '1.0.0' }),
    'index.json': JSON.stringify({ schemaVersion: 2, manifests: [manifest] }),
  });
  const hashes = readdirSync(join(directory, 'blobs/sha256')).sort();
  const digests = hashes.map((hash) => `sha256:${hash}`).filter((digest) => digest !== manifest.digest);
  return { directory, hashes, blobs: digests.map((digest) => `blobs/${digest}`) };
}

/** Returns skopeo for the registry at `host`. `login` is `USER:PASSWORD`. */
export function skopeo(stage: Stage, host: string, login?: string) {
  const logins = login ? [`--src-creds=${login}`, `--dest-creds=${login}`] : [];
  const copy = (...args: string[]) => stage.run('skopeo', ['--insecure-policy', 'copy', ...logins, ...args]);
  return {
    push: (image: Image, name: string) =>
      copy('--dest-tls-verify=false', `oci:${image.directory}`, `docker://${host}/${name}`),
    /** Pulls an image into an empty directory, and returns the sorted hashes of what has arrived. */
    async pull(name: string): Promise<string[]> {
      const directory = stage.folder('pulled');
      await copy('--src-tls-verify=false', `docker://${host}/${name}`, `dir:${directory}`);
      const files = readdirSync(directory).filter((file) => file !== 'version');
      return files.map((file) => sha256(readFileSync(join(directory, file)))).sort();
    },
  };
}
