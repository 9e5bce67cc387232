import { codeOf } from '../../../../protocol/core/errors.ts';
import type { DemoClients } from '../cluster/clients.ts';
import type { DemoPop } from '../cluster/pop.ts';
import type { ExpectedContent } from '../load/content.ts';
import { DEMO_HOST, itemAt } from '../load/load.ts';

/** The outcome of a purge and of the requests after it. */
export interface PurgeDrill {
  readonly kind: 'url' | 'tag';
  /** The purged path or surrogate key. */
  readonly target: string;
  /** Real ms from the call until every PoP had acknowledged. */
  readonly ms: number;
  readonly acknowledged: boolean;
  /** Names of the PoPs that did not acknowledge. */
  readonly missing: readonly string[];
  /** Number of requests after the purge, and of responses with the new content. */
  readonly asked: number;
  readonly fresh: number;
}

export interface DrillContext {
  readonly pops: readonly DemoPop[];
  readonly clients: Pick<DemoClients, 'sendTo' | 'send'>;
  readonly expected: ExpectedContent;
  /** Changes a file at the origin and returns its new version. */
  readonly change: (path: string) => Promise<number>;
}

/** Caches `paths` on every PoP, changes them at the origin, purges them through one PoP and requests them again. */
export async function purgeDrill(
  kind: PurgeDrill['kind'],
  target: string,
  paths: readonly string[],
  context: DrillContext,
): Promise<PurgeDrill> {
  await requestFromAll(paths, context);
  const versions = new Map<string, number>();
  for (const path of paths) versions.set(path, await context.change(path));
  const through = itemAt(context.pops, 0);
  const began = performance.now();
  const outcome = await purge(through, kind, target);
  const ms = performance.now() - began;
  let fresh = 0;
  const responses = await requestFromAll(paths, context);
  for (const response of responses) {
    const hash = context.expected.hash(response.path, versions.get(response.path) ?? 0);
    if (response.status === 200 && response.hash === hash) fresh += 1;
  }
  return { kind, target, ms, ...outcome, asked: responses.length, fresh };
}

/** Purges by RPC and waits for the acknowledgments. Never throws. */
async function purge(
  pop: DemoPop,
  kind: PurgeDrill['kind'],
  target: string,
): Promise<{ acknowledged: boolean; missing: readonly string[] }> {
  try {
    const missing = await pop.purge(
      kind === 'url' ? { url: `http://${DEMO_HOST}${target}` } : { tag: target },
    );
    return { acknowledged: missing.length === 0, missing };
  } catch (error) {
    return { acknowledged: false, missing: [`${pop.name}: ${codeOf(error)}`] };
  }
}

/** Requests every path from every PoP. */
export async function requestFromAll(
  paths: readonly string[],
  { pops, clients }: Pick<DrillContext, 'pops' | 'clients'>,
) {
  return Promise.all(
    pops.flatMap((pop) =>
      paths.map((path) =>
        clients.sendTo(pop.address, { at: 0, region: pop.options.region, client: 60_000, path }),
      ),
    ),
  );
}
