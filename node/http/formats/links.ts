import { membersOf } from '../semantics/fields.ts';
import type { Outline } from './outline.ts';

const LOADED = /(?:^|\s)(?:stylesheet|preload|modulepreload|prefetch)(?:\s|$)/i;

/** Whether browsers load the target of a link with these relation types without a click. */
export const isLoaded = (relations = ''): boolean => LOADED.test(relations) && !/alternate/i.test(relations);

/** Adds the targets of Link fields (RFC 8288) that browsers load. Skips targets that contain a comma. */
export function scanLinks(lines: readonly string[], outline: Outline): void {
  for (const member of membersOf(lines)) {
    const [, target, parameters = ''] = /^<([^>]*)>(.*)$/s.exec(member) ?? [];
    const [, quoted, token] = /;\s*rel\s*=\s*(?:"([^"]*)"|([\w-]+))/i.exec(parameters) ?? [];
    if (isLoaded(quoted ?? token)) outline.add(target);
  }
}
