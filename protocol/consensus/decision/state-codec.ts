import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { idBytes, key16FromBytes, type RegionId, type SiteId } from '../../core/ids.ts';
import { decode, encode } from '../../core/wire/codec.ts';
import { orUndefined, record } from '../../core/wire/fields.ts';
import { converted, pack } from '../../core/wire/packing.ts';
import {
  indexIn,
  key16,
  popId,
  regionId,
  rows,
  sha256,
  siteId,
  text,
  uint,
} from '../../core/wire/schemas.ts';
import { POP_STATES } from '../../demand/summary.ts';
import type { VectorRegion, VectorResource } from './demand-vector.ts';
import { NameList } from './name-list.ts';
import type { DecidedState } from './state.ts';

/** Maximum size of a state; that of a snapshot on the wire. */
const STATE_BYTES = 12 << 20;
const ELEMENTS = 8 << 20;
const MEMBERS = 512;
const NAMES = 8_192;
/** Number of integers that encode one region of the vector. */
const REGION_FIELDS = 2;

const member = record({
  pop: popId,
  name: text(63, 1),
  region: regionId,
  certificate: sha256,
  storageCeilingMiB: uint(),
  fillCeilingKiBps: uint(),
  notBefore: uint(),
  expiry: uint(),
  missed: uint(),
  weight: uint(),
  penaltyUntil: uint(),
  cap: orUndefined(
    record({ storageBudgetMiB: uint(), fillKiBps: uint(), load: uint(15), state: indexIn(POP_STATES) }),
  ),
  age: uint(),
});
/** Travels as one more than its value, so that `ABSTAINED` is 0. */
const forecast = converted(
  uint(),
  (value) => value - 1,
  (value) => value + 1,
);
const sampled = record({
  key16,
  site: siteId,
  sizeClass: uint(),
  agreed: v.array(v.strictTuple([regionId, uint()])),
  forecasts: v.array(forecast),
});
const sample = record({
  window: uint(),
  windowMs: uint(),
  pops: rows(popId, MEMBERS),
  keys: v.array(sampled),
});
const schema = record({
  format: v.literal(1),
  rules: record({ version: uint(), streak: uint() }),
  height: uint(),
  charter: record({ version: uint(), hash: sha256, epochMs: uint(), committee: uint() }),
  seeds: v.strictTuple([sha256, sha256]),
  clock: record({ at: uint(), window: uint(), windowMs: uint() }),
  members: rows(member, MEMBERS),
  banned: record({ version: uint(), pops: v.array(popId) }),
  sites: rows(siteId, NAMES),
  regions: rows(regionId, NAMES),
  /** `resourceFrom` checks these rows, because a schema is too slow for so many. */
  vector: v.array(v.unknown()),
  refreshFrom: key16,
  samples: v.strictTuple([sample, sample]),
});

/** Encodes a state canonically: equal states have equal bytes. */
export function encodeState(state: DecidedState): Uint8Array {
  const sites = new NameList(state.vector.map(({ site }) => site));
  const regions = new NameList(state.vector.flatMap(({ regions: all }) => all.map(({ region }) => region)));
  const vector = state.vector.map(({ key16: key, site, sizeClass, regions: all }) => [
    idBytes(key),
    sites.indexOf(site),
    sizeClass,
    all.flatMap(({ region, expected }) => [regions.indexOf(region), expected]),
  ]);
  return encode(pack(schema, { ...state, sites: sites.names, regions: regions.names, vector }));
}

/** Throws `WIRE_*`. Checks only the shape, because the content was agreed on. */
export function decodeState(encoded: Uint8Array): DecidedState {
  const spec = { name: 'state', maxBytes: STATE_BYTES, depth: 8, elements: ELEMENTS, schema };
  const { sites, regions, vector, ...state } = decode(encoded, spec);
  return { ...state, vector: vector.map((row) => resourceFrom(row, sites, regions)) };
}

function resourceFrom(row: unknown, sites: readonly SiteId[], names: readonly RegionId[]): VectorResource {
  const malformed = () => new PresageError('WIRE_SCHEMA', 'state: invalid resource');
  if (!Array.isArray(row) || row.length !== 4) throw malformed();
  const [key, site, sizeClass, flat] = row as unknown[];
  if (!(key instanceof Uint8Array) || key.length !== 16 || !Array.isArray(flat)) throw malformed();
  const named = sites[site as number];
  if (named === undefined || !isUint(sizeClass) || flat.length % REGION_FIELDS !== 0) throw malformed();
  const regions: VectorRegion[] = [];
  for (let i = 0; i < flat.length; i += REGION_FIELDS) {
    const region = names[flat[i] as number];
    const expected: unknown = flat[i + 1];
    if (region === undefined || !isUint(expected)) throw malformed();
    regions.push({ region, expected });
  }
  return { key16: key16FromBytes(key), site: named, sizeClass, regions };
}

const isUint = (value: unknown): value is number => Number.isSafeInteger(value) && (value as number) >= 0;
