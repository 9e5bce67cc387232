import { preloadCancel, preloadShow, preloadStart } from '../../../node/admin/rpc/methods/preload.ts';
import type { NamedFile } from '../../../protocol/replication/preload/list.ts';
import type { SimulatedPop } from './pop.ts';

/** The operator's commands for releases. Each resolves only while virtual time passes. */

const context = { signal: new AbortController().signal };

export const startPreload = (pop: SimulatedPop, files: readonly NamedFile[], keepMs?: number) =>
  preloadStart.call({ files, keepMs }, pop.running!, context);

export const showPreload = (pop: SimulatedPop, id: string) => preloadShow.call({ id }, pop.running!, context);

export const cancelPreload = (pop: SimulatedPop, id: string) =>
  preloadCancel.call({ id }, pop.running!, context);
