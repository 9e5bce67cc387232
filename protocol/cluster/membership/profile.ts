import * as v from 'valibot';
import { record } from '../../core/wire/fields.ts';
import { within } from '../../core/wire/limits.ts';
import type { Value } from '../../core/wire/packing.ts';
import { rows, text } from '../../core/wire/schemas.ts';

/** Maximum size of an encoded profile, and the length of each list. */
export const PROFILE_BYTES = 8192;
export const PROFILE_NAMES = 256;

const name = v.pipe(text(64, 1), v.regex(/^[\w./+-]+$/, 'name'));

const profile = record({
  /** Version of Presage, for display. Decisions depend only on the lists. */
  release: name,
  /** Ids of all versions of the stream protocols and gossip topics that it speaks. */
  protocols: rows(name, PROFILE_NAMES),
  /** Features of the charter that it can read. */
  features: rows(name, PROFILE_NAMES),
});
/** What the release of a PoP can do. PoPs exchange it at admission. */
export type Profile = Value<typeof profile>;

export const profileSchema = within(PROFILE_BYTES, profile);
