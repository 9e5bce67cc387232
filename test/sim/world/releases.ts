import { releaseCancel, releaseShow, releaseStart } from '../../../node/admin/rpc/methods/preload.ts';
import type { NamedFile } from '../../../protocol/replication/preload/list.ts';
import type { SimulatedPop } from './pop.ts';

/** The operator's commands for releases. Each resolves only while virtual time passes. */

const context = { signal: new AbortController().signal };

export const startRelease = (pop: SimulatedPop, files: readonly NamedFile[], keepMs?: number) =>
  releaseStart.call({ files, keepMs }, pop.running!, context);

export const showRelease = (pop: SimulatedPop, id: string) => releaseShow.call({ id }, pop.running!, context);

export const cancelRelease = (pop: SimulatedPop, id: string) =>
  releaseCancel.call({ id }, pop.running!, context);
