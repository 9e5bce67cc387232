import { readFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { isAudit } from '../../../support/audits.ts';
import { contentOf, hashOf } from '../scenarios/repository.ts';
import { type Stage, writeFiles } from '../stage.ts';

const JSON_TYPE = 'application/vnd.pypi.simple.v1+json';

interface Wheel {
  readonly filename: string;
  readonly url: string;
  readonly hashes: { readonly sha256: string };
  readonly 'core-metadata': { readonly sha256: string };
}

/**
 * An index of Python packages (PEP 503, 658 and 691) and a sparse index of crates, which keep their files at a second server,
 * as the public ones do.
 */
export class PublicIndex {
  /** Each request but audits, as `index 200 /simple/app/` or `files 200 /packages/…`. */
  readonly log: string[] = [];
  /** The headers of the requests to the file host. */
  readonly fileHeaders: IncomingMessage['headers'][] = [];
  origin = '';
  fileHost = '';
  /** Whether a client that accepts JSON gets it. */
  hasJson = true;
  readonly #stage: Stage;
  readonly #files = new Map<string, Buffer>();
  readonly #wheels = new Map<string, Wheel[]>();
  readonly #crates = new Map<string, string>();

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  async listen(): Promise<void> {
    const index = createServer((request, response) => this.#index(request, response));
    const files = createServer((request, response) => {
      this.fileHeaders.push(request.headers);
      const fields = { 'cache-control': 'max-age=365000000, immutable, public' };
      this.#send('files', request, response, this.#files.get(request.url ?? ''), fields);
    });
    this.origin = `http://127.0.0.1:${await this.#stage.listen(index)}`;
    this.fileHost = `http://127.0.0.1:${await this.#stage.listen(files)}`;
  }

  async addWheel(
    name: string,
    version: number,
    needs: readonly string[] = [],
    bytes?: number,
  ): Promise<void> {
    const [cwd, info] = [this.#stage.folder('wheel'), `${name}-${version}.0.dist-info`];
    const metadata = `Metadata-Version: 2.1\nName: ${name}\nVersion: ${version}.0\n${needs.map((other) => `Requires-Dist: ${other}\n`).join('')}`;
    writeFiles(cwd, {
      [`${name}/data`]: contentOf(name, version, bytes),
      [`${info}/METADATA`]: metadata,
      [`${info}/WHEEL`]: 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n',
      [`${info}/RECORD`]: '',
    });
    await this.#stage.run('zip', ['-qr', 'wheel.zip', name, info], { cwd });
    const [wheel, filename] = [readFileSync(join(cwd, 'wheel.zip')), `${name}-${version}.0-py3-none-any.whl`];
    const path = `/packages/${hashOf(wheel, 'sha512')
      .slice(0, 64)
      .replace(/^(..)(..)/, '$1/$2/')}/${filename}`;
    this.#files.set(path, wheel).set(`${path}.metadata`, Buffer.from(metadata));
    const hashes = { hashes: { sha256: hashOf(wheel) }, 'core-metadata': { sha256: hashOf(metadata) } };
    this.#wheels.set(name, [
      ...(this.#wheels.get(name) ?? []),
      { filename, url: this.fileHost + path, ...hashes },
    ]);
  }

  /** `name` must have at least four letters. */
  async addCrate(name: string, vers: string): Promise<void> {
    const [cwd, folder] = [this.#stage.folder('crate'), `${name}-${vers}`];
    writeFiles(join(cwd, folder), {
      'Cargo.toml': `[package]\nname = "${name}"\nversion = "${vers}"\n`,
      'src/lib.rs': '',
    });
    await this.#stage.run('tar', ['-czf', 'crate', folder], { cwd });
    const crate = readFileSync(join(cwd, 'crate'));
    this.#files.set(`/crates/${name}/${vers}/download`, crate);
    const path = `/${name.slice(0, 2)}/${name.slice(2, 4)}/${name}`;
    const line = JSON.stringify({ name, vers, deps: [], cksum: hashOf(crate), features: {} });
    this.#crates.set(path, `${this.#crates.get(path) ?? ''}${line}\n`);
  }

  #index(request: IncomingMessage, response: ServerResponse): void {
    const { url = '', headers } = request;
    const name = /^\/simple\/([^/]+)\/$/.exec(url)?.[1];
    const files = this.#wheels.get(name ?? '');
    const isJson = this.hasJson && headers.accept?.includes(JSON_TYPE);
    const config = url === '/config.json' ? JSON.stringify({ dl: `${this.fileHost}/crates` }) : undefined;
    const project =
      files && (isJson ? JSON.stringify({ meta: { 'api-version': '1.0' }, name, files }) : pageOf(files));
    const text = project ?? config ?? this.#crates.get(url);
    const isCoded = text !== undefined && headers['accept-encoding']?.includes('gzip');
    this.#send('index', request, response, text && (isCoded ? gzipSync(text) : text), {
      'cache-control': 'max-age=600, public',
      'content-type': project ? (isJson ? JSON_TYPE : 'text/html') : 'application/octet-stream',
      vary: project ? 'Accept-Encoding, Accept' : 'Accept-Encoding',
      ...(isCoded && { 'content-encoding': 'gzip' }),
    });
  }

  #send(
    server: string,
    { url, headers }: IncomingMessage,
    response: ServerResponse,
    body: Buffer | string | undefined,
    fields: object,
  ): void {
    const etag = `"${hashOf(body ?? '').slice(0, 16)}"`;
    const status = body === undefined ? 404 : headers['if-none-match'] === etag ? 304 : 200;
    if (!isAudit({ headers })) this.log.push(`${server} ${status} ${url}`);
    if (status === 200) response.setHeader('content-length', Buffer.byteLength(body ?? ''));
    response
      .writeHead(status, status === 404 ? {} : { ...fields, etag })
      .end(status === 200 ? body : undefined);
  }
}

const pageOf = (files: readonly Wheel[]): string =>
  `<!DOCTYPE html>\n${files
    .map(({ filename, url, hashes, 'core-metadata': { sha256 } }) => {
      const metadata = ['core', 'dist-info']
        .map((name) => `data-${name}-metadata="sha256=${sha256}"`)
        .join(' ');
      return `<a href="${url}#sha256=${hashes.sha256}" data-requires-python="&gt;=3" ${metadata}>${filename}</a><br />\n`;
    })
    .join('')}`;
