import * as v from 'valibot';
import {
  FAILURES,
  type FailureReason,
  POP_STATES,
  STATES,
} from '../../../../protocol/replication/preload/progress.ts';
import { choice, count, instant, list, nullable, text } from './fields.ts';

const REASONS = Object.keys(FAILURES) as [FailureReason, ...FailureReason[]];

export const failureFields = {
  reason: choice(REASONS, 'Why the file is not held'),
  detail: text('Such as the status of the origin, or the hash that the file has; may be empty'),
};

export const preloadFields = {
  id: text('Id of the preload, which follows from its files and its region'),
  sites: list(v.string(), 'Sites of the files'),
  files: count('Number of files'),
  bytes: count('Size of all files, as expected at the start'),
  region: nullable(text('Region of the target PoPs; null for all')),
  at: nullable(instant('Deadline')),
  until: instant('End of the preload'),
  by: text('Name of the PoP that started or changed it last'),
};

export const progress = v.object({
  ...preloadFields,
  state: choice(
    STATES,
    '`confirmed` if all target PoPs hold the same files; `failed` if that needs the operator',
  ),
  pops: list(
    v.object({
      pop: text('Peer id'),
      name: text('Name of the PoP'),
      site: text('Site'),
      state: choice(POP_STATES, 'A PoP that is `unreachable` is awaited, and one that is `drained` is not'),
      files: count('Number of files of the site'),
      held: count('Files that the PoP has verified and keeps'),
      failed: count('Files that it cannot hold without a change by the operator'),
      expiring: count('Held files whose lifetime is too short to keep them fresh'),
      bytes: count('Bytes that it keeps'),
      proof: nullable(
        text('SHA-256 over the URLs and the hashes of its stored bytes; null unless it holds all files'),
      ),
    }),
    'The target PoPs, with one row for each site',
  ),
  problems: list(
    v.object({ url: text('URL of the file'), ...failureFields, pops: list(v.string(), 'Names of the PoPs') }),
    'The first ten files that each PoP does not hold',
  ),
  loading: v.optional(
    list(
      v.object({
        name: text('Name of the PoP'),
        url: text('URL of the file'),
        size: count('Its size, bytes'),
        bytes: count('The part that has arrived'),
        source: text('`origin`, or the name of the PoP that has fetched it'),
        bytesPerSecond: count('Mean rate so far'),
        leftMs: count('Time for the rest at that rate, ms'),
      }),
      'The large files that are arriving',
    ),
  ),
  summary: v.optional(text('How many PoPs have confirmed it, and which ones are awaited')),
});
export type PreloadProgress = v.InferOutput<typeof progress>;
