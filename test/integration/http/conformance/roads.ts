import { once } from 'node:events';
import type { IncomingHttpHeaders } from 'node:http';
import { connect } from 'node:http2';
import { text } from 'node:stream/consumers';
import { Client } from 'undici';
import { expect } from 'vitest';
import { forEachLine, groupByName } from '../../../../node/http/semantics/fields.ts';
import type { EdgeSetting, EdgeUnderTest } from '../../../support/edge-under-test.ts';
import { onLinux } from '../../../support/system.ts';

export type Fields = Readonly<Record<string, string | string[]>>;

export interface ClientRequest {
  readonly method: string;
  readonly path: string;
  readonly headers: Fields;
  readonly body: string | null;
}

export interface Answer {
  readonly status: number;
  readonly fields: IncomingHttpHeaders;
  readonly text: string;
}

/** A client that takes one road. `close` checks that its requests really took it. */
export interface Traveller {
  ask(asked: ClientRequest): Promise<Answer>;
  /** Lets stored responses age. By default, the demand clock advances. */
  later?(ms: number): void;
  close(): Promise<unknown>;
}

/** One of the ways on which a request reaches the edge, or a stored response reaches the client. */
export interface Road {
  readonly name: string;
  readonly setting?: Partial<EdgeSetting>;
  open(under: EdgeUnderTest): Traveller;
}

/** Node's parser takes over a connection at its first request with a body, or with `Connection: close`. */
function http1({ url }: EdgeUnderTest, parser: 'fast' | 'node'): Traveller {
  const [kept, closed] = [new Client(url), new Client(url)];
  return {
    async ask(asked) {
      const reset = parser === 'node' || (asked.method !== 'GET' && asked.method !== 'HEAD');
      const { statusCode, headers, body } = await (reset ? closed : kept).request({ ...asked, reset });
      return { status: statusCode, fields: headers, text: await body.text() };
    },
    close: () => Promise.all([kept.close(), closed.close()]),
  };
}

function http2({ url }: EdgeUnderTest): Traveller {
  const session = connect(url, { strictSingleValueFields: false } as object);
  return {
    async ask({ method, path, headers, body }) {
      const stream = session.request({ ':method': method, ':path': path, ...headers }, { endStream: !body });
      if (body) stream.end(body);
      // Node would join repeated fields.
      const [, , raw] = await once(stream, 'response');
      const lines: [string, string][] = [];
      forEachLine(raw, (name, value) => lines.push([name, value]));
      const { ':status': status, ...fields } = groupByName(lines);
      return { status: Number(status), fields, text: await text(stream) };
    },
    close: async () => session.destroy(),
  };
}

/** A thread answers only popular requests itself, so each hit is repeated until it does. */
function thread(under: EdgeUnderTest): Traveller {
  const client = http1(under, 'fast');
  const ownHits = async () => (await under.edge.listeners.threads?.())?.[0]?.hits ?? 0;
  return {
    async ask(asked) {
      const before = await ownHits();
      let answer = await client.ask(asked);
      const isHit = () => /; hit; ttl/.test(String(answer.fields['cache-status']));
      for (let repeats = 0; repeats < 3 && isHit() && (await ownHits()) === before; repeats++)
        answer = await client.ask(asked);
      return answer;
    },
    // A thread has its own clock.
    later: (ms) => under.index.age(ms),
    async close() {
      if (under.observations.filter(({ hit }) => hit === 'hit').length > 10)
        expect(await ownHits()).toBeGreaterThan(0);
      await client.close();
    },
  };
}

/** Small bodies stay in their records, so they are moved to files here. */
function disk(under: EdgeUnderTest): Traveller {
  const { index, blobs } = under;
  const store = index.store.bind(index);
  index.store = async (ticket, { body, ...response }) => {
    if (!body?.length) return store(ticket, { ...response, body });
    const writer = await blobs.create({ encrypted: false });
    await writer.write(body);
    const { hash } = await writer.finish();
    return store(ticket, { ...response, content: hash });
  };
  const client = http1(under, 'fast');
  return {
    ask: client.ask,
    async close() {
      expect([...index.replicas.values()].flat().filter(({ content }) => blobs.peek(content))).toEqual([]);
      await client.close();
    },
  };
}

export const ROADS: readonly Road[] = [
  { name: 'the fast parser and memory', open: (under) => http1(under, 'fast') },
  { name: "Node's parser", open: (under) => http1(under, 'node') },
  { name: 'HTTP/2', open: http2 },
  ...(onLinux('SO_REUSEPORT') ? [{ name: 'a thread', setting: { threads: 1 }, open: thread }] : []),
  { name: 'the disk', setting: { blobs: { memoryBytes: 0 } }, open: disk },
];
