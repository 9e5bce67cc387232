import * as v from 'valibot';
import type { StructureLimits } from './prescan.ts';

/** Longest header of a MessagePack string, byte string or array, and the size of the largest number with its tag. */
const HEADER_BYTES = 5;
const NUMBER_BYTES = 9;
/** A UTF-16 code unit takes at most this many bytes in UTF-8. */
const CHARACTER_BYTES = 3;

/** Upper limits of everything that a schema accepts, in MessagePack. */
export interface MessageLimits extends StructureLimits {
  readonly bytes: number;
}

/**
 * Limits the encoded size of a value below the sum of the limits of its parts. For example, senders add rows to a
 * message until it has this size.
 */
export const within = <S extends v.GenericSchema>(maxBytes: number, schema: S) =>
  v.pipe(schema, v.metadata({ maxBytes }));

type Node = v.GenericSchema & {
  readonly pipe?: readonly (
    | Node
    | { readonly type: string; readonly requirement?: unknown; readonly metadata?: object }
  )[];
  /** Schemas of a tuple's elements. */
  readonly items?: readonly Node[];
  /** Schema of an array's elements. */
  readonly item?: Node;
  /** Alternatives of a union. */
  readonly options?: readonly Node[];
  /** Schema of a value that may also be null. */
  readonly wrapped?: Node;
};

/** Derives the limits of a message from the limits of its fields. Throws if a field has none. */
export function limitsOf(schema: v.GenericSchema, length = Number.POSITIVE_INFINITY): MessageLimits {
  const node = schema as Node;
  if (!node.pipe) return limitsOfType(node, length);
  const [base, ...actions] = node.pipe as [
    Node,
    ...{ type: string; requirement?: unknown; metadata?: object }[],
  ];
  const lengths = actions.flatMap(({ type, requirement }) =>
    type === 'max_length' ? [Number(requirement)] : [],
  );
  const totals = actions.flatMap(({ metadata }) =>
    metadata && 'maxBytes' in metadata ? [Number(metadata.maxBytes)] : [],
  );
  const { bytes, depth, elements } = limitsOf(base, Math.min(length, ...lengths));
  const total = Math.min(bytes, ...totals);
  // Every element takes at least one byte.
  return { bytes: total, depth, elements: Math.min(elements, total) };
}

function limitsOfType(node: Node, length: number): MessageLimits {
  const { items = [], options = [], item, wrapped } = node;
  switch (node.type) {
    case 'literal':
    case 'boolean':
    case 'number':
      return { bytes: NUMBER_BYTES, depth: 0, elements: 1 };
    case 'string':
      return { bytes: HEADER_BYTES + CHARACTER_BYTES * length, depth: 0, elements: 1 };
    case 'instance':
      return { bytes: HEADER_BYTES + length, depth: 0, elements: 1 };
    case 'nullable':
      if (wrapped) return limitsOf(wrapped);
      break;
    case 'union':
      return options.map((option) => limitsOf(option)).reduce(larger);
    case 'array': {
      if (!item) break;
      const { bytes, depth, elements } = limitsOf(item);
      return { bytes: HEADER_BYTES + length * bytes, depth: depth + 1, elements: 1 + length * elements };
    }
    case 'tuple':
    case 'strict_tuple': {
      const limits = items.map((one) => limitsOf(one));
      return {
        bytes: limits.reduce((sum, { bytes }) => sum + bytes, HEADER_BYTES),
        depth: 1 + Math.max(0, ...limits.map(({ depth }) => depth)),
        elements: limits.reduce((sum, { elements }) => sum + elements, 1),
      };
    }
  }
  throw new TypeError(`a schema of type ${node.type} has no limits`);
}

const larger = (a: MessageLimits, b: MessageLimits): MessageLimits => ({
  bytes: Math.max(a.bytes, b.bytes),
  depth: Math.max(a.depth, b.depth),
  elements: Math.max(a.elements, b.elements),
});
