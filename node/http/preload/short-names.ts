import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { effectiveRulesOf } from '../../../protocol/sites/effective-rules.ts';
import { presetOf, withFolder } from '../../../protocol/sites/folders.ts';
import { descriptionPathOf, HUB_PRESET } from '../semantics/hub-paths.ts';

const IMAGE = /^\/(?!v2\/)(?<name>[\w./-]+?)(?::(?<tag>\w[\w.-]*))?(?:@(?<digest>sha\d+:[\da-f]+))?$/;
const MODEL = /^\/(?:(?<type>datasets|spaces)\/)?(?<repository>[\w.-]+(?:\/[\w.-]+)?)(?:@(?<revision>\S+))?$/;

/** Returns the target of the index for `/team/app:v1` at a registry, or for `/team/model@main` at a hub. Others stay as they are. */
export function indexTargetOf(site: Site, host: string, target: string): string {
  const { settings } = effectiveRulesOf(site, host, target);
  const { folder } = settings;
  if (presetOf(site, settings) === HUB_PRESET) {
    const inner = folder ? target.slice(folder.path.length - 1) : target;
    const { type = 'models', repository, revision = 'main' } = MODEL.exec(inner)?.groups ?? {};
    if (!repository) return target;
    return withFolder(
      folder,
      descriptionPathOf({ type, repository, revision: encodeURIComponent(revision) }),
    );
  }
  const { name, tag = 'latest', digest } = IMAGE.exec(target)?.groups ?? {};
  const manifest = `/v2/${name}/manifests/${digest ?? tag}`;
  // The folder of a registry lies below /v2/, so only the manifest's own rules tell.
  return name && effectiveRulesOf(site, host, manifest).settings.originAuth?.kind === 'registry'
    ? manifest
    : target;
}
