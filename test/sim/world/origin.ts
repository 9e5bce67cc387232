import { hash } from 'node:crypto';
import { contentRange, parseRanges } from '../../../node/http/semantics/ranges.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import { sliceCount, sliceKey } from '../../../protocol/core/slices.ts';
import { httpDate, type VirtualClock } from './clock.ts';
import { type Reply, type ServerRequest, type Servers, VirtualServer } from './server.ts';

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
export class VirtualOrigin implements Servers {
  conditions: OriginConditions;
  down = false;
  readonly resources: ReadonlyMap<string, OriginResource>;
  /** Number of bodies sent with status 200 or 206. */
  served = 0;
  readonly #clock: VirtualClock;
  readonly #random: Random;
  readonly #server: VirtualServer;

  constructor(
    clock: VirtualClock,
    resources: readonly OriginResource[],
    random: Random,
    conditions: OriginConditions,
  ) {
    this.resources = new Map(resources.map((resource) => [resource.key, resource]));
    this.#clock = clock;
    this.#random = random;
    this.conditions = conditions;
    this.#server = new VirtualServer(clock, (request) => this.#reply(request), {
      state: () => (this.down ? 'refusing' : 'up'),
      delayMs: () => this.conditions.minMs + random.float() * (this.conditions.maxMs - this.conditions.minMs),
    });
  }

  serverAt(): VirtualServer {
    return this.#server;
  }

  #reply({ method, target, headers: sent }: ServerRequest): Reply | 'reset' {
    if (this.#random.float() < this.conditions.failures) return 'reset';
    const found = this.resources.get(`${sent.host}${target}`);
    if (!found) return { status: 404, headers: { 'cache-control': 'no-store' }, body: 'unknown' };
    const etag = `"v${found.version}"`;
    const headers: Record<string, string> = {
      etag,
      'cache-control': `max-age=${found.maxAgeSeconds}`,
      'surrogate-key': found.tags.join(' '),
      date: httpDate(this.#clock),
    };
    if (sent['if-none-match'] === etag) return { status: 304, headers };
    if (method !== 'HEAD') this.served += 1;
    const body = bodyOf(found, found.version);
    if (found.paddingBytes) headers['x-padding'] = 'x'.repeat(found.paddingBytes);
    if (found.hasDigest) headers['repr-digest'] = `sha-256=:${hash('sha256', body, 'base64')}:`;
    const [range] = parseRanges(sent.range ?? '', body.length) ?? [];
    if (!range || (sent['if-range'] ?? etag) !== etag) return { status: 200, headers, body };
    headers['content-range'] = contentRange(range, body.length);
    return { status: 206, headers, body: body.subarray(range.start, range.end) };
  }
}
