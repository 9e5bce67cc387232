import * as fc from 'fast-check';
import type * as v from 'valibot';
import { describe, expect, it } from 'vitest';
import { PROTOCOLS, TOPICS } from '../../../../node/p2p/network/protocols.ts';
import type { Key16, ResourceKey, SiteId } from '../../../../protocol/core/ids.ts';
import { type Codec, encode } from '../../../../protocol/core/wire/codec.ts';
import { KEY_MAX, NAME_PROTOCOL, REPLICA_PROTOCOL } from '../../../../protocol/replication/messages.ts';

type Node = v.GenericSchema & {
  readonly pipe?: readonly [Node, ...{ type: string; requirement?: unknown; metadata?: object }[]];
  readonly items?: readonly Node[];
  readonly item?: Node;
  readonly options?: readonly Node[];
  readonly wrapped?: Node;
  readonly literal?: unknown;
};

/** Generates the largest wire values of a schema. Not valid for schemas with a total size limit; see `hasTotal`. */
function largest(schema: v.GenericSchema, length = 0): fc.Arbitrary<unknown> {
  const node = schema as Node;
  if (node.pipe) {
    const [base, ...actions] = node.pipe;
    const limits = actions
      .filter(({ type }) => type === 'max_length')
      .map(({ requirement }) => Number(requirement));
    const values = actions
      .filter(({ type }) => type === 'max_value')
      .map(({ requirement }) => Number(requirement));
    if (values.length > 0) return fc.constantFrom(Math.min(...values));
    return largest(base, Math.min(length || Number.POSITIVE_INFINITY, ...limits));
  }
  switch (node.type) {
    case 'literal':
      return fc.constant(node.literal);
    case 'boolean':
      return fc.boolean();
    case 'string':
      return fc.constantFrom('a', 'ß', '中').map((letter) => letter.repeat(length));
    case 'instance':
      return fc.constant(new Uint8Array(length).fill(255));
    case 'nullable':
      return largest(node.wrapped!);
    case 'union':
      return fc.oneof(...node.options!.map((option) => largest(option)));
    case 'array':
      return largest(node.item!).map((item) => new Array(length).fill(item));
    case 'tuple':
    case 'strict_tuple':
      return fc.tuple(...node.items!.map((item) => largest(item)));
    default:
      throw new TypeError(`unexpected schema of type ${node.type}`);
  }
}

/** Whether a message or one of its parts has a total size limit below the sum of its fields. */
const hasTotal = (schema: v.GenericSchema): boolean => {
  const { pipe, items, item, options, wrapped } = schema as Node;
  if (pipe) return pipe.some((step) => 'metadata' in step) || hasTotal(pipe[0]);
  return [...(items ?? []), ...(options ?? []), item, wrapped].some(
    (part) => part !== undefined && hasTotal(part),
  );
};

const codecs = [
  ...PROTOCOLS.flatMap(({ id, request, reply }) => [
    [`${id} request`, request] as const,
    [`${id} reply`, reply] as const,
  ]),
  ...TOPICS.map(({ id, message }) => [id, message] as const),
].flatMap(([name, codec]) =>
  'schema' in codec ? [{ name, codec: codec as Codec<unknown> & { readonly schema: v.GenericSchema } }] : [],
);

describe('Limits of messages', () => {
  it.each(codecs.filter(({ codec }) => !hasTotal(codec.schema)))('fit the largest $name', ({ codec }) => {
    fc.assert(
      fc.property(largest(codec.schema), (message) => {
        expect(encode(message).length).toBeLessThanOrEqual(codec.maxBytes);
      }),
      { numRuns: 10 },
    );
  });

  it('accept the longest keys', () => {
    const key = `a.example/${'k'.repeat(KEY_MAX - 10)}` as ResourceKey;
    const key16 = '0f'.repeat(16) as Key16;
    const request = {
      key16,
      variant: 'v'.repeat(2_048),
      fetchOnBehalf: { key, site: 's'.repeat(64) as SiteId },
    };
    const { request: codec } = REPLICA_PROTOCOL;
    expect(codec.decode(codec.encode([request]))).toMatchObject([request]);
    const names = Array.from({ length: 32 }, () => [key16, key] as const);
    expect(NAME_PROTOCOL.reply.decode(NAME_PROTOCOL.reply.encode(names))).toEqual(names);
  });
});
