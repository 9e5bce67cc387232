import { geoipBuiltAt, openGeoip } from '../../platform/geoip.ts';
import { counted } from '../../platform/terminal.ts';
import { type Finding, ok, warning } from './finding.ts';

const DAY_MS = 86_400_000;
/** Age from which a database gets a warning. Networks are sold across borders all the time. */
const OLD_DAYS = 365;

/** Shows the age of `geo.database`, or of the bundled one. Throws `CONFIG_INVALID` if the daemon would refuse the file. */
export async function checkGeoDatabase(path: string | undefined, now: number): Promise<Finding[]> {
  if (path !== undefined) await openGeoip(path);
  const days = Math.max(0, Math.floor((now - geoipBuiltAt(path).getTime()) / DAY_MS));
  const age = `the country database ${path ?? 'that comes with Presage'} is ${counted(days, 'day')} old`;
  if (days < OLD_DAYS) return [ok(age)];
  const remedy = path
    ? 'Replace the file with a current one, and send SIGHUP.'
    : 'If DNS or rules use countries, upgrade Presage, or set geo.database to a current file.';
  return [warning(age, remedy)];
}
