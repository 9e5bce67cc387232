import { createHash, createHmac } from 'node:crypto';
import { readFileSync, utimesSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../../../support/ports.ts';
import { modelProgram } from '../../../support/programs.ts';
import { type Stage, writeFiles } from '../stage.ts';

export const S3_PROGRAMS = ['rclone'];

export const [KEY, SECRET, REGION] = ['ACCESSKEY1', 'SECRETKEY12345', 'us-east-1'];
/** Without the first, an AWS client may ask the machine's metadata service for credentials. */
const env = { AWS_EC2_METADATA_DISABLED: 'true', RCLONE_CONFIG: '/dev/null' };

/** Starts an S3 server that needs signatures. `objects` are named `BUCKET/KEY`, and are two days old. Returns its port. */
export async function startS3(stage: Stage, objects: Readonly<Record<string, Buffer>>): Promise<number> {
  const directory = stage.folder('buckets');
  writeFiles(directory, objects);
  const modified = new Date(Date.now() - 2 * 86_400_000);
  for (const name of Object.keys(objects)) utimesSync(join(directory, name), modified, modified);
  return serveS3(stage, directory);
}

/** Like `startS3`, for a directory whose folders are the buckets. */
export async function serveS3(stage: Stage, directory: string): Promise<number> {
  const port = await freePort();
  const flags = ['--addr', `127.0.0.1:${port}`, '--auth-key', `${KEY},${SECRET}`];
  await stage.serve(port, 'rclone', ['serve', 's3', ...flags, directory], { env });
  return port;
}

/** Starts SeaweedFS, whose check of signatures includes forwarded hosts. Returns the port of its empty S3 server. */
export async function startSeaweed(stage: Stage): Promise<number> {
  const directory = stage.folder('seaweed');
  const identity = {
    name: 'ci',
    credentials: [{ accessKey: KEY, secretKey: SECRET }],
    actions: ['Admin', 'Read', 'Write', 'List'],
  };
  writeFiles(directory, { 's3.json': JSON.stringify({ identities: [identity] }) });
  const port = await freePort();
  const flags = [`-s3.port=${port}`, '-s3.port.iceberg=0', '-s3.config=s3.json', '-master.telemetry=false'];
  for (const name of ['master.port', 'volume.port', 'filer.port']) flags.push(`-${name}=${await freePort()}`);
  for (const name of ['master', 'volume', 'filer', 's3'])
    flags.push(`-${name}.port.grpc=${await freePort()}`);
  const sockets = ['-filer.localSocket=filer.sock', '-s3.localSocket=s3.sock'];
  const store = ['-dir=.', '-master.volumeSizeLimitMB=64', '-volume.max=32'];
  const args = ['server', '-s3', '-ip=127.0.0.1', '-ip.bind=127.0.0.1', ...flags, ...sockets, ...store];
  await stage.serve(port, modelProgram('weed'), args, { cwd: directory, env, signal: 'SIGKILL' });
  return port;
}

/** Returns rclone as a client that signs its requests, and does not retry. */
export function s3Client(stage: Stage, url: string) {
  const flags = [
    '--s3-provider=Other',
    `--s3-endpoint=${url}`,
    `--s3-region=${REGION}`,
    `--s3-access-key-id=${KEY}`,
    `--s3-secret-access-key=${SECRET}`,
    '--retries=1',
    '--low-level-retries=1',
  ];
  const rclone = (...args: string[]) => stage.run('rclone', [...flags, ...args], { env });
  return {
    list: async (bucket: string) => (await rclone('lsf', `:s3:${bucket}`)).trim().split('\n').sort(),
    async get(name: string): Promise<Buffer> {
      const file = join(stage.folder('download'), 'object');
      await rclone('copyto', `:s3:${name}`, file);
      return readFileSync(file);
    },
    async put(name: string, content: Buffer): Promise<void> {
      const directory = stage.folder('upload');
      writeFiles(directory, { object: content });
      await rclone('copyto', join(directory, 'object'), `:s3:${name}`);
    },
  };
}

/** Returns the target of a presigned GET (AWS Signature Version 4) for the server at `host`. */
export function presign(host: string, name: string, seconds: number): string {
  const time = new Date().toISOString().replace(/[-:]|\.\d+/g, '');
  const scope = [time.slice(0, 8), REGION, 's3', 'aws4_request'];
  const query = new URLSearchParams({
    'X-Amz-Algorithm': 'AWS4-HMAC-SHA256',
    'X-Amz-Credential': [KEY, ...scope].join('/'),
    'X-Amz-Date': time,
    'X-Amz-Expires': String(seconds),
    'X-Amz-SignedHeaders': 'host',
  });
  const request = ['GET', `/${name}`, query, `host:${host}`, '', 'host', 'UNSIGNED-PAYLOAD'].join('\n');
  const text = [
    'AWS4-HMAC-SHA256',
    time,
    scope.join('/'),
    createHash('sha256').update(request).digest('hex'),
  ];
  const signature = [...scope, text.join('\n')].reduce(
    (key: Buffer, part) => createHmac('sha256', key).update(part).digest(),
    Buffer.from(`AWS4${SECRET}`),
  );
  return `/${name}?${query}&X-Amz-Signature=${signature.toString('hex')}`;
}
