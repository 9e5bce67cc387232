import type { IncomingHttpHeaders } from 'node:http';
import { expect } from 'vitest';
import type { EdgeOptions } from '../../../../node/http/cache/context.ts';
import { key16Of, type ResourceKey } from '../../../../protocol/core/ids.ts';
import { type EdgeUnderTest, startEdge } from '../../../support/edge-under-test.ts';
import { type OriginUnderTest, startOrigin } from '../origin.ts';
import type { Answer, Fields, Road, Traveller } from './roads.ts';

/** A scripted origin response. `'cut'` closes the connection without a response. */
export type Given = { readonly status?: number; readonly fields?: Fields; readonly body?: string } | 'cut';

export interface Received extends Answer {
  /** Headers of the resulting origin request, if there was one. */
  readonly forwarded: IncomingHttpHeaders | undefined;
}

type Method = 'GET' | 'HEAD' | 'POST' | 'PUT' | 'DELETE' | 'PATCH';

/** A client, a real edge, and an origin whose responses the test scripts for each path. */
export class Conversation {
  readonly under: EdgeUnderTest;
  readonly #origin: OriginUnderTest;
  readonly #given: Map<string, Given[]>;
  readonly #client: Traveller;
  #paths = 0;

  private constructor(
    under: EdgeUnderTest,
    origin: OriginUnderTest,
    given: Map<string, Given[]>,
    road: Road,
  ) {
    this.#client = road.open(under);
    this.under = under;
    this.#origin = origin;
    this.#given = given;
  }

  static async start(road: Road, options: Partial<EdgeOptions> = {}): Promise<Conversation> {
    const given = new Map<string, Given[]>();
    const origin = await startOrigin((message, response) => {
      const answers = given.get(message.url ?? '') ?? [];
      const answer = (answers.length > 1 ? answers.shift() : answers[0]) ?? { status: 404 };
      if (answer === 'cut') return void response.destroy();
      const { status = 200, fields = {}, body = 'body' } = answer;
      if (fields.date === undefined) response.sendDate = true;
      response.writeHead(status, fields as Record<string, string>);
      response.end(status === 204 || status === 304 || message.method === 'HEAD' ? undefined : body);
    });
    return new Conversation(
      await startEdge({ origin: origin.url, options, ...road.setting }),
      origin,
      given,
      road,
    );
  }

  /** Returns an unused path. */
  path(): string {
    this.#paths += 1;
    return `/${this.#paths}`;
  }

  /** Sets the origin's responses for a path, in order. The last one repeats. */
  give(path: string, ...answers: Given[]): void {
    this.#given.set(path, answers);
  }

  async ask(path: string, headers: Fields = {}, method: Method = 'GET'): Promise<Received> {
    const before = this.#origin.seen.length;
    const body = method === 'GET' || method === 'HEAD' || method === 'DELETE' ? null : 'sent';
    const answer = await this.#client.ask({ method, path, headers, body });
    const forwarded = this.#origin.seen.slice(before).find(({ url }) => url === path)?.headers;
    return { ...answer, forwarded };
  }

  held(path: string) {
    const key = `127.0.0.1:${this.under.port}${path}` as ResourceKey;
    return this.under.index.get(key16Of(key, this.under.site.secret));
  }

  /** Sends one request, waits until a storable response is stored, and lets it age by `seconds`. */
  async first(path: string, given: Given, seconds = 0, headers: Fields = {}): Promise<Received> {
    this.give(path, given);
    const received = await this.ask(path, headers);
    if (/; stored/.test(String(received.fields['cache-status'])))
      await expect.poll(() => this.held(path).length, { interval: 5 }).toBeGreaterThan(0);
    this.later(seconds);
    return received;
  }

  later(seconds: number): void {
    if (this.#client.later) this.#client.later(seconds * 1000);
    else this.under.demand.push(seconds * 1000);
  }

  async close(): Promise<void> {
    await this.#client.close();
    await this.under.close();
    await this.#origin.close();
  }
}

/** Returns the HTTP date that is `seconds` from now. */
export const date = (seconds: number): string => new Date(Date.now() + seconds * 1000).toUTCString();
