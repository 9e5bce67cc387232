import type { Outline } from './outline.ts';

const LOADED = /(?:^|\s)(?:stylesheet|preload|modulepreload|prefetch)(?:\s|$)/i;

/** A target and its parameters. A comma ends them only outside the brackets and quotes. */
const LINK = /<([^<>]*)>((?:[^,"]|"(?:[^"\\]|\\.)*"?)*)/g;

/** Whether browsers load the target of a link with these relation types without a click. */
export const isLoaded = (relations = ''): boolean => LOADED.test(relations) && !/alternate/i.test(relations);

/** Adds the targets of Link fields (RFC 8288) that browsers load. */
export function scanLinks(lines: readonly string[], outline: Outline): void {
  for (const [, target, parameters = ''] of lines.flatMap((line) => [...line.matchAll(LINK)])) {
    const [, quoted, token] = /;\s*rel\s*=\s*(?:"([^"]*)"|([\w-]+))/i.exec(parameters) ?? [];
    if (isLoaded(quoted ?? token)) outline.add(target);
  }
}
