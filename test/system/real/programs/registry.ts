import { createHash, randomBytes } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { freePort } from '../../../ports.ts';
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
}

/** Starts an empty container registry that is open to all. Returns its port. */
export async function startRegistry(stage: Stage): Promise<number> {
  const directory = stage.folder('registry');
  const port = await freePort();
  const config = {
    version: '0.1',
    http: { addr: `127.0.0.1:${port}` },
    storage: { filesystem: { rootdirectory: directory } },
  };
  writeFiles(directory, { 'config.yml': JSON.stringify(config) });
  await stage.serve(port, 'docker-registry', ['serve', join(directory, 'config.yml')]);
  return port;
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
  return { directory, hashes: readdirSync(join(directory, 'blobs/sha256')).sort() };
}

/** Returns skopeo for the registry at `host`. */
export function skopeo(stage: Stage, host: string) {
  const copy = (...args: string[]) => stage.run('skopeo', ['--insecure-policy', 'copy', ...args]);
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
