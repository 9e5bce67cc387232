import { hash } from 'node:crypto';
import { Readable } from 'node:stream';
import { routed } from '../../../node/http/origins/attempt.ts';
import { OriginHealth } from '../../../node/http/origins/health.ts';
import type { OriginClient, OriginRequest, OriginResponse } from '../../../node/http/origins/origin.ts';
import { contentRange, parseRanges } from '../../../node/http/semantics/ranges.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import { sliceCount, sliceKey } from '../../../protocol/core/slices.ts';
import { silentLog } from '../../support/step-clock.ts';

/** One resource as its origin has it. */
export interface OriginResource {
  /** `host/path`. */
  readonly key: string;
  readonly tags: readonly string[];
  readonly size: number;
  readonly maxAgeSeconds: number;
  /** Length of an additional header field. */
  readonly paddingBytes?: number;
  /** Whether responses have Repr-Digest. */
  readonly hasDigest?: boolean;
  /** Counted from 1. */
  version: number;
}

/** One-way delay and failure rate of origin requests. */
export interface OriginConditions {
  readonly minMs: number;
  readonly maxMs: number;
  /** Share of requests that fail. */
  readonly failures: number;
}

const bodies = new Map<string, Buffer>();
/** Returns the body of a version: its key and number, repeated. */
export function bodyOf({ key, size }: Pick<OriginResource, 'key' | 'size'>, version: number): Buffer {
  const name = `${key} ${version}\n`;
  const known = bodies.get(name);
  if (known?.length === Math.max(size, name.length)) return known;
  const body = Buffer.alloc(Math.max(size, name.length), name);
  bodies.set(name, body);
  return body;
}

/** Returns the version that `body` belongs to, or undefined if it matches none. */
export function versionOf(
  resource: Pick<OriginResource, 'key' | 'size'>,
  body: Uint8Array,
): number | undefined {
  const end = body.indexOf(10);
  const [key, version] = Buffer.from(body.subarray(0, Math.max(0, end)))
    .toString()
    .split(' ');
  const number = Number(version);
  if (key !== resource.key || !Number.isSafeInteger(number)) return undefined;
  return Buffer.compare(bodyOf(resource, number), body) === 0 ? number : undefined;
}

/** Returns the key of a resource, and those of the slices of all its versions. */
export function keysOf({ key, size, version }: OriginResource): string[] {
  const keys = [key];
  for (let number = 1; number <= version; number++) {
    const file = {
      key: key as ResourceKey,
      size,
      validator: `"v${number}"`,
      coding: 'identity',
      variant: '',
    };
    for (let index = 0; index < sliceCount(file); index++) keys.push(sliceKey({ file, index }));
  }
  return keys;
}

/** The origin of all simulated sites. It can be slow, unreliable or down. */
export class VirtualOrigin {
  conditions: OriginConditions;
  down = false;
  readonly resources: ReadonlyMap<string, OriginResource>;
  /** Number of bodies sent with status 200 or 206. */
  served = 0;
  readonly #random: Random;

  constructor(resources: readonly OriginResource[], random: Random, conditions: OriginConditions) {
    this.resources = new Map(resources.map((resource) => [resource.key, resource]));
    this.#random = random;
    this.conditions = conditions;
  }

  /** Creates the origin client for one run of a PoP. */
  client(clock: Clock): OriginClient {
    return { fetch: (request) => this.#fetch(request, clock), close: async () => undefined };
  }

  #delay(): number {
    const { minMs, maxMs } = this.conditions;
    return minMs + this.#random.float() * (maxMs - minMs);
  }

  async #fetch(
    { site, path, host, headers, signal, method }: OriginRequest,
    clock: Clock,
  ): Promise<OriginResponse> {
    const requestedAt = clock.now();
    const aborted = () => signal?.aborted && new PresageError('CANCELLED');
    await pause(clock, this.#delay());
    if (aborted()) throw aborted();
    const failing = this.down || this.#random.float() < this.conditions.failures;
    const resource = this.resources.get(`${site.originHost ?? host}${path}`);
    const found = resource && { ...resource };
    await pause(clock, this.#delay());
    if (aborted()) throw aborted();
    if (failing) throw new PresageError('ORIGIN_UNREACHABLE');
    const answer = (status: number, fields: readonly (readonly [string, string])[], body: Uint8Array) => ({
      status,
      headers: fields,
      requestedAt,
      receivedAt: clock.now(),
      framed: true,
      body: Readable.from(method === 'HEAD' ? [] : [body]),
      length: body.length,
      trailers: () => [],
    });
    if (!found) return answer(404, [['cache-control', 'no-store']], Buffer.from('unknown'));
    const etag = `"v${found.version}"`;
    const fields: (readonly [string, string])[] = [
      ['etag', etag],
      ['cache-control', `max-age=${found.maxAgeSeconds}`],
      ['surrogate-key', found.tags.join(' ')],
      ['date', new Date(clock.now()).toUTCString()],
    ];
    if (headers.some(([name, value]) => name === 'if-none-match' && value === etag))
      return answer(304, fields, new Uint8Array(0));
    if (method !== 'HEAD') this.served += 1;
    const body = bodyOf(found, found.version);
    if (found.paddingBytes) fields.push(['x-padding', 'x'.repeat(found.paddingBytes)]);
    if (found.hasDigest) fields.push(['repr-digest', `sha-256=:${hash('sha256', body, 'base64')}:`]);
    const sent = new Map(headers);
    const [range] = parseRanges(sent.get('range') ?? '', body.length) ?? [];
    if (range && (sent.get('if-range') ?? etag) === etag)
      return answer(
        206,
        [...fields, ['content-range', contentRange(range, body.length)]],
        body.subarray(range.start, range.end),
      );
    return answer(200, [...fields, ['content-length', String(body.length)]], body);
  }
}

const pause = (clock: Clock, ms: number) => new Promise<void>((resolve) => void clock.after(ms, resolve));

/** Gives a simulated client the product's judge of origins. */
export function judged(client: OriginClient, clock: Clock): OriginClient {
  const health = new OriginHealth({ clock, log: silentLog });
  return {
    fetch: (request) => health.watch(routed(request).origins[0]!, request, () => client.fetch(request)),
    conditionOf: (origins) => health.conditionOf(origins),
    close: () => client.close(),
  };
}
