import { hash } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { join, relative } from 'node:path';
import { isAudit } from '../../../support/audits.ts';
import { modelProgram } from '../../../support/programs.ts';
import type { Stage } from '../stage.ts';

export const HUB_PROGRAMS = [modelProgram('python')];
export const HUB_TOKEN = 'hf_member';

type Files = Readonly<Record<string, Buffer>>;
/** Size from which a file is kept at another host, bytes. */
const LARGE_BYTES = 100_000;

/** A mock of a model hub, which cannot be installed. It sends what huggingface_hub 1.32 reads, and offers Xet for large files. */
export class Hub {
  /** The paths of the large files that were requested, and their bytes that were sent. */
  readonly downloads: { readonly path: string; readonly bytes: number }[] = [];
  port = 0;
  readonly #commits = new Map<string, Files>();
  readonly #heads = new Map<string, string>();
  readonly #large = new Map<string, Buffer>();
  #filesUrl = '';

  static async start(stage: Stage): Promise<Hub> {
    const hub = new Hub();
    hub.#filesUrl = `http://localhost:${await stage.listen(createServer((...args) => hub.#serveLarge(...args)))}`;
    hub.port = await stage.listen(createServer((...args) => hub.#serve(...args)));
    return hub;
  }

  /** Makes `files` the branch `main`, and returns their commit. A model whose name has `gated` needs `HUB_TOKEN`. */
  commit(model: string, files: Files): string {
    const commit = hash('sha1', `${model} ${this.#commits.size}`);
    this.#commits.set(commit, files);
    this.#heads.set(model, commit);
    for (const body of Object.values(files)) this.#large.set(hash('sha256', body), body);
    return commit;
  }

  #serve({ url = '', headers }: IncomingMessage, response: ServerResponse): void {
    const [, model = '', kind, revision = 'main', name = ''] =
      /^(?:\/api\/models)?\/([^/]+\/[^/?]+)(?:\/(revision|tree|resolve)\/([^/?]+)\/?([^?]*))?/.exec(url) ??
      [];
    const commit = revision === 'main' ? (this.#heads.get(model) ?? '') : revision;
    const files = this.#commits.get(commit);
    if (!files) return void response.writeHead(404, { 'x-error-code': 'RevisionNotFound' }).end();
    const isGated = model.includes('gated');
    const isRefused = isGated && headers.authorization !== `Bearer ${HUB_TOKEN}`;
    const json = (value: object) => {
      const text = JSON.stringify(value);
      const etag = `W/"${hash('sha1', text)}"`;
      response.writeHead(headers['if-none-match'] === etag ? 304 : 200, {
        etag,
        'content-type': 'application/json',
      });
      response.end(text);
    };
    if (kind === 'tree')
      return void json(Object.entries(files).map(([path, body]) => entryOf(path, body, isRefused)));
    if (kind !== 'resolve')
      return void json({ id: model, sha: commit, gated: isGated && 'manual', private: false });
    if (isRefused) return void response.writeHead(401, { 'x-error-code': 'GatedRepo' }).end();
    const body = files[decodeURIComponent(name)];
    response.setHeader('x-repo-commit', commit);
    if (!body) return void response.writeHead(404, { 'x-error-code': 'EntryNotFound' }).end();
    if (body.length < LARGE_BYTES)
      return void response
        .writeHead(200, { etag: `"${hash('sha1', body)}"`, 'content-length': body.length })
        .end(body);
    const sha256 = hash('sha256', body);
    const xet = {
      'x-xet-hash': sha256,
      link: `<${this.#filesUrl}/xet-read-token>; rel="xet-auth"`,
    };
    response.writeHead(302, {
      location: `${this.#filesUrl}/${sha256}?Expires=${Date.now()}&Signature=${hash('sha1', `${Math.random()}`)}`,
      'cache-control': 'no-store',
      'x-linked-etag': `"${sha256}"`,
      'x-linked-size': body.length,
      ...(!isGated && xet),
    });
    response.end();
  }

  #serveLarge({ url = '', method, headers }: IncomingMessage, response: ServerResponse): void {
    const path = url.replace(/\?.*/, '');
    const body = this.#large.get(path.slice(1));
    const [, first, last] = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '') ?? [];
    const part = body?.subarray(Number(first ?? 0), last ? Number(last) + 1 : undefined);
    if (!isAudit({ headers }))
      this.downloads.push({ path, bytes: method === 'GET' ? (part?.length ?? 0) : 0 });
    if (!body || !part) return void response.writeHead(404).end();
    response.writeHead(first ? 206 : 200, {
      etag: `"${path.slice(1, 33)}"`,
      'accept-ranges': 'bytes',
      'content-length': part.length,
      ...(first && { 'content-range': `bytes ${first}-${Number(first) + part.length - 1}/${body.length}` }),
    });
    response.end(part);
  }
}

function entryOf(path: string, body: Buffer, isMasked: boolean): object {
  const oid = isMasked ? '*'.repeat(64) : hash('sha256', body);
  const lfs = { oid, size: body.length, pointerSize: 134 };
  const large = body.length >= LARGE_BYTES && { lfs, ...(!path.includes('gated') && { xetHash: oid }) };
  return { type: 'file', path, size: body.length, oid: hash('sha1', body), ...large };
}

export const hashesOf = (files: Files): Record<string, string> =>
  Object.fromEntries(Object.entries(files).map(([name, body]) => [name, hash('sha256', body)]));

/** Downloads a model with huggingface_hub into an empty cache, all of it or one file. Returns the hashes of its files. */
export async function download(
  stage: Stage,
  endpoint: string,
  model: string,
  { token, file }: { readonly token?: string; readonly file?: string } = {},
): Promise<Record<string, string>> {
  const env = {
    HF_ENDPOINT: endpoint,
    HF_HOME: stage.folder('hub'),
    HF_HUB_DISABLE_TELEMETRY: '1',
    ...(token && { HF_TOKEN: token }),
  };
  const call = file
    ? 'os.path.dirname(hub.hf_hub_download(*sys.argv[1:]))'
    : 'hub.snapshot_download(sys.argv[1])';
  const script = `import os, sys, hf_xet, huggingface_hub as hub; print(${call})`;
  const args = ['-c', script, model, ...(file ? [file] : [])];
  const directory = (await stage.run(modelProgram('python'), args, { env })).trim();
  const paths = readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => !entry.isDirectory())
    .map(({ parentPath, name }) => join(parentPath, name));
  return hashesOf(Object.fromEntries(paths.map((path) => [relative(directory, path), readFileSync(path)])));
}
