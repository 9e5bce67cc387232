import { createHash } from 'node:crypto';
import type { OriginResponse } from '../origins/origin.ts';
import { firstOf } from '../semantics/fields.ts';
import { namedHashOf } from '../semantics/named-content.ts';

/** Compares a body with the hash in its URL while it arrives. */
export interface HashCheck {
  /** Returns false if this piece completes a wrong body, so that the caller knows before any client has all of it. */
  add(piece: Buffer): boolean;
  /** Returns whether the complete body has the hash. */
  end(): boolean;
}

/** Returns the check for a response, unless its URL names no hash, or its body is not the content itself. */
export function hashCheckOf(key: string, { status, headers, length }: OriginResponse): HashCheck | undefined {
  const named = namedHashOf(key);
  const coding = firstOf(headers, 'content-encoding') ?? 'identity';
  if (!named || status !== 200 || coding !== 'identity') return undefined;
  const state = createHash(named.algorithm);
  const end = () => state.copy().digest('hex') === named.hex;
  let received = 0;
  return {
    add(piece) {
      state.update(piece);
      received += piece.length;
      return received !== length || end();
    },
    end,
  };
}
