import * as v from 'valibot';
import { within } from '../../core/wire/limits.ts';
import { rows, text } from '../../core/wire/schemas.ts';

/** What the release of a PoP can do. PoPs exchange it at admission. */
export interface Profile {
  /** Version of Presage, for display. Decisions depend only on the lists. */
  readonly release: string;
  /** Ids of all versions of the stream protocols and gossip topics that it speaks. */
  readonly protocols: readonly string[];
  /** Features of the charter that it can read. */
  readonly features: readonly string[];
}

/** Maximum size of an encoded profile, and the length of each list. */
export const PROFILE_BYTES = 8192;
export const PROFILE_NAMES = 256;

const name = v.pipe(text(64, 1), v.regex(/^[\w./+-]+$/, 'name'));

export const profileSchema = v.pipe(
  within(PROFILE_BYTES, v.strictTuple([name, rows(name, PROFILE_NAMES), rows(name, PROFILE_NAMES)])),
  v.transform(([release, protocols, features]): Profile => ({ release, protocols, features })),
);

export const packProfile = ({ release, protocols, features }: Profile): unknown[] => [
  release,
  protocols,
  features,
];
