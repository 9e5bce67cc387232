import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { idBytes, key16FromBytes, type RegionId, type SiteId } from '../../core/ids.ts';
import { decode, encode } from '../../core/wire/codec.ts';
import { key16, popId, regionId, rows, sha256, siteId, text, uint } from '../../core/wire/schemas.ts';
import { POP_STATES } from '../../demand/summary.ts';
import type { VectorRegion, VectorResource } from './demand-vector.ts';
import { NameList } from './name-list.ts';
import type { Sample, SampledForecast } from './scoring.ts';
import type { DecidedState, StateMember } from './state.ts';

/** Maximum size of a state; that of a snapshot on the wire. */
const STATE_BYTES = 12 << 20;
const ELEMENTS = 8 << 20;
const MEMBERS = 512;
const NAMES = 8_192;
/** Number of integers that encode one region of the vector. */
const REGION_FIELDS = 2;

const hashBytes = (hex: string): Uint8Array => new Uint8Array(Buffer.from(hex, 'hex'));
const capacities = v.strictTuple([uint(), uint(), uint(15), uint(2)]);
const member = v.strictTuple([
  popId,
  text(63, 1),
  regionId,
  sha256,
  uint(),
  uint(),
  uint(),
  uint(),
  uint(),
  uint(),
  uint(),
  v.nullable(capacities),
  uint(),
]);
/** The last list has the forecasts plus one, so that `ABSTAINED` is 0. */
const sampled = v.strictTuple([
  key16,
  siteId,
  uint(),
  v.array(v.strictTuple([regionId, uint()])),
  v.array(uint()),
]);
const sample = v.strictTuple([uint(), uint(), rows(popId, MEMBERS), v.array(sampled)]);
const schema = v.strictTuple([
  v.literal(1),
  v.strictTuple([uint(), uint()]),
  uint(),
  v.strictTuple([uint(), sha256, uint(), uint()]),
  v.strictTuple([sha256, sha256]),
  v.strictTuple([uint(), uint(), uint()]),
  rows(member, MEMBERS),
  v.strictTuple([uint(), v.array(popId)]),
  rows(siteId, NAMES),
  rows(regionId, NAMES),
  v.array(v.unknown()),
  key16,
  v.strictTuple([sample, sample]),
]);

/** Encodes a state canonically: equal states have equal bytes. */
export function encodeState(state: DecidedState): Uint8Array {
  const { rules, charter, clock, banned } = state;
  const sites = new NameList(state.vector.map(({ site }) => site));
  const regions = new NameList(state.vector.flatMap(({ regions: all }) => all.map(({ region }) => region)));
  return encode([
    1,
    [rules.version, rules.streak],
    state.height,
    [charter.version, hashBytes(charter.hash), charter.epochMs, charter.committee],
    state.seeds.map(hashBytes),
    [clock.at, clock.window, clock.windowMs],
    state.members.map(memberRow),
    [banned.version, banned.pops],
    sites.names,
    regions.names,
    state.vector.map(({ key16: key, site, sizeClass, regions: all }) => [
      idBytes(key),
      sites.indexOf(site),
      sizeClass,
      all.flatMap(({ region, expected }) => [regions.indexOf(region), expected]),
    ]),
    idBytes(state.refreshFrom),
    state.samples.map(sampleRow),
  ]);
}

/** Throws `WIRE_*`. Checks only the shape, because the content was agreed on. */
export function decodeState(encoded: Uint8Array): DecidedState {
  const spec = { name: 'state', maxBytes: STATE_BYTES, depth: 8, elements: ELEMENTS, schema };
  const fields = decode(encoded, spec);
  const [, rules, height, charter, seeds, clock, members, banned, sites, regions, vector] = fields;
  return {
    rules: { version: rules[0], streak: rules[1] },
    height,
    charter: { version: charter[0], hash: charter[1], epochMs: charter[2], committee: charter[3] },
    seeds,
    clock: { at: clock[0], window: clock[1], windowMs: clock[2] },
    members: members.map(memberFrom),
    banned: { version: banned[0], pops: banned[1] },
    vector: vector.map((row) => resourceFrom(row, sites, regions)),
    refreshFrom: fields[11],
    samples: [sampleFrom(fields[12][0]), sampleFrom(fields[12][1])],
  };
}

const memberRow = (m: StateMember): unknown[] => [
  m.pop,
  m.name,
  m.region,
  hashBytes(m.certificate),
  m.storageCeilingMiB,
  m.fillCeilingKiBps,
  m.notBefore,
  m.expiry,
  m.missed,
  m.weight,
  m.penaltyUntil,
  m.cap === undefined
    ? null
    : [m.cap.storageBudgetMiB, m.cap.fillKiBps, m.cap.load, POP_STATES.indexOf(m.cap.state)],
  m.age,
];

function memberFrom(row: v.InferOutput<typeof member>): StateMember {
  const cap = row[11];
  return {
    pop: row[0],
    name: row[1],
    region: row[2],
    certificate: row[3],
    storageCeilingMiB: row[4],
    fillCeilingKiBps: row[5],
    notBefore: row[6],
    expiry: row[7],
    missed: row[8],
    weight: row[9],
    penaltyUntil: row[10],
    cap:
      cap === null
        ? undefined
        : {
            storageBudgetMiB: cap[0],
            fillKiBps: cap[1],
            load: cap[2],
            state: POP_STATES[cap[3]] ?? 'sick',
          },
    age: row[12],
  };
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

const sampleRow = ({ window, windowMs, pops, keys }: Sample): unknown[] => [
  window,
  windowMs,
  pops,
  keys.map(({ key16: key, site, sizeClass, agreed, forecasts }) => [
    idBytes(key),
    site,
    sizeClass,
    agreed,
    forecasts.map((value) => value + 1),
  ]),
];

const sampleFrom = ([window, windowMs, pops, keys]: v.InferOutput<typeof sample>): Sample => ({
  window,
  windowMs,
  pops,
  keys: keys.map(
    ([key, site, sizeClass, agreed, forecasts]): SampledForecast => ({
      key16: key,
      site,
      sizeClass,
      agreed,
      forecasts: forecasts.map((value) => value - 1),
    }),
  ),
});
