import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { keyText, nameKey } from '../../../node/dns/records/name.ts';
import { parseZoneFile } from '../../../node/dns/zones/file.ts';
import { ZoneRecords } from '../../../node/dns/zones/records.ts';
import { installed } from '../../support/programs.ts';
import { generateZone, ZONE } from './zone-generator.ts';

const FILES = 3_000;
const directory = mkdtempSync(join(tmpdir(), 'presage-bind-'));
afterAll(() => rmSync(directory, { recursive: true }));

/** The records of a zone as sorted lines, or the reason why it was refused. */
type Outcome = string[] | string;

const lineOf = (key: string, type: number, ttl: number, data: Uint8Array) =>
  `${keyText(key)} ${type} ${Buffer.from(data).toString('hex')} ttl=${ttl}`;

function presage(file: Buffer, warnings: string[]): Outcome {
  const zone = new ZoneRecords(ZONE);
  try {
    for (const record of parseZoneFile(file, ZONE, (text) => warnings.push(text))) zone.add(record);
  } catch (error) {
    return (error as Error).message;
  }
  return [...zone.sets]
    .flatMap(([key, types]) =>
      [...types].flatMap(([type, { ttl, rdata }]) => rdata.map((data) => lineOf(key, type, ttl, data))),
    )
    .sort();
}

/** Uses the raw format, which holds the records in wire form, so that our own parser has no part in the result. */
function bind(file: Buffer): Outcome {
  const path = join(directory, 'zone');
  writeFileSync(path, file);
  const options = '-i none -k ignore -n ignore -m ignore -r ignore -F raw=0 -o -'.split(' ');
  const { status, stdout: raw, stderr } = spawnSync('named-compilezone', [...options, ZONE, path]);
  if (status !== 0) return String(stderr);
  const lines: string[] = [];
  // After the file's header, each set has its size, class, type, covered type, TTL, count, name and records.
  for (let at = 12; at < raw.length; at += raw.readUInt32BE(at)) {
    const set = raw.subarray(at, at + raw.readUInt32BE(at));
    const items: Buffer[] = [];
    for (let i = 18; i < set.length; i += 2 + set.readUInt16BE(i))
      items.push(set.subarray(i + 2, i + 2 + set.readUInt16BE(i)));
    const [name, ...rdata] = items;
    lines.push(
      ...rdata.map((data) => lineOf(nameKey(name!), set.readUInt16BE(6), set.readUInt32BE(10), data)),
    );
  }
  return lines.sort();
}

it(`reads ${FILES} generated zone files as named-compilezone does, or names the line`, {
  timeout: 1000 * FILES,
}, ({ skip }) => {
  skip(!installed('named-compilezone'));
  const counts = { sameRecords: 0, bothRefuse: 0, onlyPresageRefuses: 0, differentWithWarning: 0 };
  const silent: string[] = [];
  for (let seed = 0; seed < FILES; seed += 1) {
    const { file, damaged } = generateZone(seed);
    const warnings: string[] = [];
    const [ours, theirs] = [presage(file, warnings), bind(file)];
    if (Array.isArray(ours) && String(ours) === String(theirs)) counts.sameRecords += 1;
    else if (damaged && typeof ours === 'string' && /^line \d+: /.test(ours))
      counts[typeof theirs === 'string' ? 'bothRefuse' : 'onlyPresageRefuses'] += 1;
    else if (damaged && isExplained(ours, theirs, warnings)) counts.differentWithWarning += 1;
    else silent.push(`seed ${seed}: Presage: ${without(ours, theirs)}; BIND: ${without(theirs, ours)}`);
  }
  console.log(counts);
  expect(silent).toEqual([]);
});

const without = (a: Outcome, b: Outcome) =>
  typeof a === 'string' ? a : typeof b === 'string' ? 'accepted' : a.filter((line) => !b.includes(line));

/** Of different TTLs in a set, BIND takes the first and Presage the lowest. Both warn. */
function isExplained(ours: Outcome, theirs: Outcome, warnings: string[]): boolean {
  const withoutTtl = (outcome: Outcome) => String(outcome).replaceAll(/ttl=\d+/g, '');
  return warnings.some((text) => text.includes('different TTLs')) && withoutTtl(ours) === withoutTtl(theirs);
}
