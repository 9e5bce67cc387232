import { hash } from 'node:crypto';
import { gunzipSync } from 'node:zlib';
import { isSampled, logOf, type Row } from './sample.ts';

const HEADER = 'date,time,size,r_version,r_arch,r_os,package,version,country,ip_id';
/** The published sample has no response below this size. */
const BYTES_MIN = 2_000;

export const CRAN_SOURCES: readonly string[] = ['05', '06', '07', '08', '09', '10', '11'].map(
  (day) =>
    `notesofdabbler/useR2014_tShirt/c60978ff98bfab16ef3bf32f1cc3108b310d5c83/CRANlogs/2014-05-${day}.csv.gz`,
);

/** The log has no URLs, so this assumes that clients take the binary for their system, where CRAN has one. */
function urlOf(file: string, system: string, rVersion: string): string {
  const series = rVersion.split('.', 2).join('.');
  if (system.startsWith('mingw')) return `/bin/windows/contrib/${series}/${file}.zip`;
  if (system.startsWith('darwin')) return `/bin/macosx/contrib/${series}/${file}.tgz`;
  return `/src/contrib/${file}.tar.gz`;
}

function rowsOf(day: Buffer): Row[] {
  const [header, ...lines] = gunzipSync(day).toString().replaceAll('"', '').trim().split(/\r?\n/);
  if (header !== HEADER) throw new Error(`expected the columns ${HEADER}`);
  return lines.flatMap((line) => {
    const [date, time, size, rVersion = '', , system = '', name = '', version, country = '', id] =
      line.split(',');
    if (!(Number(size) >= BYTES_MIN && isSampled(name, 1))) return [];
    const at = new Date(`${date}T${time}Z`);
    // The client ids of the log are valid for only one day.
    const host = hash('sha256', `${at.getUTCDate()} ${id}`).slice(0, 10);
    const hasCountry = /^[A-Z]{2}$/.test(country) && country !== 'NA';
    return {
      client: hasCountry ? `${host}.${country.toLowerCase()}` : `${Number.parseInt(host, 16)}`,
      time: at.getTime() / 1000,
      url: urlOf(`${name}_${version}`, system, rVersion),
      bytes: Number(size),
    };
  });
}

/** Converts the daily logs of RStudio's CRAN mirror, and keeps all downloads of one package in 16. */
export const convertCran = (days: readonly Buffer[]): Buffer => logOf(days.flatMap(rowsOf));
