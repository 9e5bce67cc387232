import { hash } from 'node:crypto';
import { MANIFEST_TYPES } from '../../node/http/semantics/manifest-forms.ts';

const PLATFORMS = ['amd64', 'arm64', 'arm', '386', 'ppc64le', 's390x', 'riscv64', 'mips64le'];
const OCI = 'application/vnd.oci.image';

export interface HubReply {
  readonly status: number;
  readonly headers: Readonly<Record<string, string | undefined>>;
  readonly text: string;
}

/** A registry that counts as Docker Hub documents it: each GET of a manifest, and no HEAD. */
export class Hub {
  pulls = 0;
  /** The limit that it states, if any. */
  limit: number | undefined;
  /** The contents of the blobs that it has sent. */
  readonly sent: string[] = [];
  readonly #files = new Map<string, { mediaType: string; digest: string; text: string }>();
  #builds = 0;

  constructor(limit?: number) {
    this.limit = limit;
  }

  /** Moves the tag `latest` to a new image with eight platforms, each time in another order. Returns its digest. */
  push(repository: string): string {
    const build = ++this.#builds;
    const add = (folder: string, type: string, text: string, ...tags: string[]) => {
      const file = { mediaType: `${OCI}.${type}`, digest: `sha256:${hash('sha256', text)}` };
      for (const name of [file.digest, ...tags])
        this.#files.set(`/v2/${repository}/${folder}/${name}`, { ...file, text });
      return { ...file, size: text.length };
    };
    const manifests = PLATFORMS.map((_, at) => {
      const architecture = PLATFORMS[(at + build) % PLATFORMS.length];
      const layers = [add('blobs', 'layer.v1.tar', `${architecture} ${build}`)];
      return {
        ...add('manifests', 'manifest.v1+json', JSON.stringify({ schemaVersion: 2, layers })),
        platform: { os: 'linux', architecture },
      };
    });
    return add('manifests', 'index.v1+json', JSON.stringify({ schemaVersion: 2, manifests }), 'latest')
      .digest;
  }

  respond(method: string, path: string): HubReply {
    const file = this.#files.get(path);
    if (!file) return { status: 404, headers: {}, text: '' };
    const { limit } = this;
    const { mediaType, digest, text } = file;
    if (method === 'GET' && path.includes('/blobs/')) this.sent.push(text);
    else if (method === 'GET' && this.pulls === limit) return { status: 429, headers: {}, text: '' };
    else if (method === 'GET') this.pulls += 1;
    const headers = {
      'content-type': mediaType,
      'content-length': String(text.length),
      'docker-content-digest': digest,
      etag: `"${digest}"`,
      ...(limit && {
        'ratelimit-limit': `${limit};w=21600`,
        'ratelimit-remaining': `${limit - this.pulls};w=21600`,
      }),
    };
    return { status: 200, headers, text: method === 'GET' ? text : '' };
  }
}

type Ask = (method: string, path: string, headers: Record<string, string>) => Promise<HubReply>;

/** A machine that keeps what it has pulled. Docker resolves a tag with HEAD, and Podman with GET. */
export class Machine {
  /** Its GETs of manifests, which would all be pulls without a mirror. */
  pulls = 0;
  readonly #ask: Ask;
  readonly #architecture: string;
  readonly #images = new Set<string>();
  readonly #types = MANIFEST_TYPES.split(', ');

  constructor(ask: Ask, architecture = 'amd64') {
    this.#ask = ask;
    this.#architecture = architecture;
  }

  async poll(repository: string): Promise<string> {
    return (
      (await this.#request('HEAD', `${repository}/manifests/latest`)).headers['docker-content-digest'] ?? ''
    );
  }

  /** Returns the layer, unless the machine has the image. */
  async pull(repository: string, as: 'docker' | 'podman' = 'docker'): Promise<string | undefined> {
    const get = async (path: string) => (await this.#request('GET', `${repository}/${path}`)).text;
    const name = as === 'docker' ? await this.poll(repository) : 'latest';
    if (this.#images.has(name)) return undefined;
    if (as === 'docker') this.#images.add(name);
    const index: { manifests: { digest: string; platform: { architecture: string } }[] } = JSON.parse(
      await get(`manifests/${name}`),
    );
    const own = index.manifests.find(({ platform }) => platform.architecture === this.#architecture);
    return get(`blobs/${JSON.parse(await get(`manifests/${own?.digest}`)).layers[0].digest}`);
  }

  async #request(method: string, path: string): Promise<HubReply> {
    if (method === 'GET' && path.includes('/manifests/')) this.pulls += 1;
    this.#types.push(...this.#types.splice(0, 1));
    const reply = await this.#ask(method, `/v2/${path}`, {
      accept: this.#types.join(', '),
      'accept-encoding': 'gzip',
    });
    if (reply.status !== 200) throw new Error(`${method} ${path} got status ${reply.status}`);
    return reply;
  }
}
