import { execFile } from 'node:child_process';
import { PRESAGE } from '../../../e2e/daemon.ts';
import { freePort } from '../../../support/ports.ts';
import type { Relay } from '../relay.ts';
import { Site, type SiteOptions } from '../site.ts';
import type { Stage } from '../stage.ts';

export interface Step {
  readonly code: number;
  readonly output: string;
}

/** A job of CI in front of three PoPs. It has a token and the address of the API, and nothing else. */
export class Pipeline {
  readonly site: Site;
  readonly api: string;
  token = '';
  readonly #home: string;
  readonly #visitor: Relay;

  private constructor(site: Site, api: string, home: string, visitor: Relay) {
    this.#visitor = visitor;
    this.site = site;
    this.api = api;
    this.#home = home;
  }

  static async start(stage: Stage, options: SiteOptions): Promise<Pipeline> {
    const api = `127.0.0.1:${await freePort()}`;
    const site = await Site.start(stage, {
      pops: 3,
      waitsForPeers: true,
      ...options,
      flagsOf: (pop) => (pop === 1 ? ['--purge-listen', api] : []),
    });
    const pipeline = new Pipeline(site, `http://${api}`, stage.folder('job'), await site.visitor());
    pipeline.token = await pipeline.createToken({ name: 'ci', site: 'main', preload: true });
    return pipeline;
  }

  /** The one name under which clients reach any PoP. */
  get host(): string {
    return this.#visitor.host;
  }

  /** Runs a client at each PoP in turn, as if DNS had sent it there. */
  async atEach<T>(client: () => Promise<T>): Promise<T[]> {
    const results: T[] = [];
    for (const pop of this.site.cluster.pops.keys()) {
      this.site.move(this.#visitor, pop);
      this.#visitor.cut();
      results.push(await client());
    }
    return results;
  }

  async createToken(params: object): Promise<string> {
    return (await this.site.cluster.pops[1]!.rpc<{ token: string }>('token.create', params)).token;
  }

  /** Runs `presage preload` in a process of its own. */
  preload(args: readonly string[], { token = this.token, input = '' } = {}): Promise<Step> {
    const env = { HOME: this.#home, PRESAGE_API: this.api, PRESAGE_TOKEN: token };
    const { promise, resolve } = Promise.withResolvers<Step>();
    const child = execFile(
      process.execPath,
      [PRESAGE, 'preload', ...args],
      { env, cwd: this.#home },
      (error, stdout, stderr) => resolve({ code: Number(error?.code ?? 0), output: stderr + stdout }),
    );
    child.stdin?.end(input);
    return promise;
  }

  /** Preloads with `--wait`, prints the output, and throws unless the exit code is 0. */
  async confirm(what: string, input = ''): Promise<string> {
    const { code, output } = await this.preload([what, '--wait'], { input });
    process.stdout.write(`$ presage preload ${what} --wait\n${output}\n`);
    if (code !== 0) throw new Error(`exit code ${code}\n${output}`);
    return output;
  }

  stopOrigin(): void {
    this.site.origin.route = { port: 1 };
    this.site.origin.cut();
  }
}
