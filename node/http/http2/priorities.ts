import { parseDictionary } from 'structured-headers';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';

/** How soon a client needs a response (RFC 9218 §4). */
export interface Priority {
  /** From 0, the most urgent, to `LEAST_URGENT`. */
  readonly urgency: number;
  /** Whether a part of the response is of use already. */
  readonly isIncremental: boolean;
}

export const LEAST_URGENT = 7;
export const DEFAULT_PRIORITY: Priority = { urgency: 3, isIncremental: false };

/** Longer values are not parsed. */
const VALUE_LENGTH_MAX = 128;
/** Chromium's weight for each urgency. */
const WEIGHTS = [256, 220, 183, 147, 110, 74, 37, 1];
const EXCLUSIVE = 0x80;

/** Browsers send the same few values again and again. */
const parsed = new BoundedMap<string, Priority>(64);

/** Reads the value of a Priority header or of PRIORITY_UPDATE. Whatever is absent or invalid has its default. */
export function readPriority(value: string): Priority {
  if (value.length > VALUE_LENGTH_MAX) return DEFAULT_PRIORITY;
  return parsed.getOrInsertComputed(value, () => parse(value));
}

function parse(value: string): Priority {
  try {
    const members = parseDictionary(value);
    const urgency = members.get('u')?.[0];
    const isValid =
      typeof urgency === 'number' && Number.isInteger(urgency) && urgency >= 0 && urgency <= LEAST_URGENT;
    return {
      urgency: isValid ? urgency : DEFAULT_PRIORITY.urgency,
      isIncremental: members.get('i')?.[0] === true,
    };
  } catch {
    return DEFAULT_PRIORITY;
  }
}

/**
 * Reads the payload of PRIORITY. Chromium raises a visible image with this older frame, whatever the server's settings say.
 * It chains its streams exclusively, and each weight stands for an urgency. The weights of other clients have no such meaning.
 */
export function readChromiumUrgency(payload: Buffer): number | undefined {
  const urgency = WEIGHTS.indexOf(payload.readUInt8(4) + 1);
  return payload.readUInt8(0) & EXCLUSIVE && urgency >= 0 ? urgency : undefined;
}
