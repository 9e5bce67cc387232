import type { Site } from '../cluster/charter/charter.ts';
import type { Folder } from '../cluster/charter/folder.ts';
import { rulesOf } from './effective-rules.ts';
import { withFolder } from './folders.ts';
import { routesOf } from './origins.ts';

/** The presets under which an origin may have a Python or cargo index. */
const WITH_FILE_HOSTS = ['pypi', 'cargo', 'static', 's3'];

/** Finds the settings with which the packages of a site, or of one of its folders, would go past the cache or be missing. */
export function* fileHostWarnings(
  site: Omit<Site, 'secret' | 'accessKeys'>,
  folder?: Folder,
): Iterable<string> {
  const { rules = [], folders = [], hosts } = site;
  const own = folder ? [folder.settings] : rules;
  const preset = (folder ?? site).preset?.name;
  const hasHosts = own.some((rule) => rule.fileHosts);
  const publicUrl = own.find((rule) => rule.publicUrl)?.publicUrl;
  const [host = '*'] = hosts;
  if (hasHosts && preset && !WITH_FILE_HOSTS.includes(preset))
    yield `fileHosts has no effect under the preset ${preset}, because only the links of Python and cargo indexes change. Remove it.`;
  if (hasHosts && preset === 'cargo' && !publicUrl && !rules.some((rule) => rule.publicUrl))
    yield `no crate is cached, because cargo needs a whole URL for them. Add the one that your clients use, such as publicUrl = "https://${host.replace('*', 'crates.example.net')}"${folder ? ', without the folder' : ''}.`;
  const searched =
    preset === 'cargo' && routesOf(site).find((route) => route.nextAfter404 && route.folder === folder?.path);
  if (searched)
    yield `with nextAfter404, cargo looks for the crates of ${searched.origin.slice(1).join(' and ')} where the first origin has its own, because config.json has one \`dl\`. Give each registry its own folder or site.`;
  const guards = hasHosts
    ? rulesOf(site).filter((rule) => rule.authorize && [undefined, folder?.path].includes(rule.folder))
    : [];
  const files = withFolder(folder, '/_files/');
  if (guards.some((rule) => rule.folder || (!rule.path && !rule.host)))
    yield `fileHosts has no effect, because \`authorize\` covers the whole ${folder ? 'folder' : 'site'}, and the origin cannot allow or refuse those files. Write fileHosts = [].`;
  else if (guards.length > 0)
    yield `\`authorize\` covers only some URLs, and every client can read the files of \`fileHosts\` at all others under ${files}. If they are not public, write fileHosts = [], or a rule such as { path = ["${files}*"], from = ["!10.0.0.0/8"], respond = 403 }.`;
  if (publicUrl && !hasHosts && folders.length === 0) yield 'publicUrl has no effect without `fileHosts`.';
  const name = URL.parse(String(publicUrl))?.hostname;
  if (name && !hosts.includes(name) && !hosts.includes('*'))
    yield `publicUrl "${publicUrl}" has none of the names in \`hosts\`, so it does not lead to this site.`;
}
