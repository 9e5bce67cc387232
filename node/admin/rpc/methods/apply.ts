import * as v from 'valibot';
import {
  CANARY_MAX_MS,
  CANARY_MIN_MS,
  CANARY_REPORT,
  PREVIEW,
} from '../../../../protocol/admin/canary/reports.ts';
import { RUN_ID } from '../../../../protocol/admin/operator/change-calls.ts';
import { REHEARSED } from '../../../../protocol/admin/rehearsal/report.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { Canary } from '../../canary/canary.ts';
import type { SiteFile } from '../../canary/site-file.ts';
import { boolean, count, integer, list, nullable, text } from '../results/fields.ts';
import { differences } from './changes.ts';
import { method } from './method.ts';

/** The steps of `presage apply` on a standalone PoP. A cluster takes them over the operator's connection. */

interface Needs {
  readonly canary: Canary;
  /** Undefined in a cluster. */
  readonly siteFile: SiteFile | undefined;
}

function fileOf({ siteFile }: Needs): SiteFile {
  if (siteFile) return siteFile;
  const remedy = "Use the cluster's charter in TOML, with --dir or --key.";
  throw new PresageError('RPC_PARAMS', 'the PoP takes its sites from a charter', { remedy });
}

const run = v.pipe(RUN_ID, v.description('Random id of this change, 16 hex digits'));
const content = v.pipe(v.looseObject({}), v.description('The new configuration file, as JSON'));
const done = v.object({ run: text('The id in the call') });

const request = v.object({
  method: text('Method'),
  host: text('Host name'),
  target: text('Path and query'),
  secure: boolean('Whether it used TLS'),
  address: text('Address of the client'),
  raw: list(text('Name or value'), 'Header lines'),
  status: count('Status of its response; 0 if unknown'),
  isCacheable: boolean('Whether other clients can use that response'),
  weight: count('Number of requests for which it stands'),
});

export const applyPlan = method({
  summary: 'Compare a configuration with the one in effect',
  rights: 'local',
  params: v.strictObject({
    content,
    requests: v.optional(list(request, "Requests to predict the effect on, instead of the PoP's sample")),
    fetches: v.optional(boolean('Whether the rehearsal may ask origins [true]')),
  }),
  result: v.object({
    file: text("The daemon's configuration file"),
    differences,
    effect: v.pipe(PREVIEW.entries.effect, v.description('What would change for the requests')),
    risks: list(text('Reason'), 'Why `presage apply` needs --force'),
    warnings: list(text('Warning'), 'What may be a mistake'),
    changesSites: boolean('Whether there is something to try'),
    needsCanary: boolean('Whether only real clients can show the rest'),
    rehearsal: v.pipe(
      REHEARSED,
      v.description('What the PoP has found by playing requests under both versions'),
    ),
  }),
  run: (params, daemon: Needs) => fileOf(daemon).plan(params.content, params.requests, params.fetches),
});

export const applyHold = method({
  summary: 'Reserve the PoP for one change, for ten seconds',
  rights: 'local',
  params: v.strictObject({ run }),
  result: v.object({ trial: nullable(v.pipe(CANARY_REPORT, v.description('The canary of this change'))) }),
  run(params, daemon: Needs) {
    fileOf(daemon);
    return { trial: daemon.canary.hold(params.run) };
  },
});

export const applyTry = method({
  summary: 'Serve the sites of a configuration while the hold lasts',
  rights: 'local',
  params: v.strictObject({
    run,
    content,
    durationMs: integer(CANARY_MIN_MS, CANARY_MAX_MS, 'Time after which the canary has passed, ms'),
  }),
  result: done,
  async run(params, daemon: Needs) {
    await fileOf(daemon).try(params.run, params.content, params.durationMs);
    return { run: params.run };
  },
});

export const applyConfirm = method({
  summary: 'Load the configuration file, as SIGHUP does',
  rights: 'local',
  params: v.strictObject({ run, content }),
  result: done,
  async run(params, daemon: Needs & { reload(): void }) {
    await fileOf(daemon).confirm(params.run, params.content);
    daemon.reload();
    return { run: params.run };
  },
});

export const applyRelease = method({
  summary: 'End a hold, and a canary that was not confirmed',
  rights: 'local',
  params: v.strictObject({ run }),
  result: done,
  run(params, { canary }: Needs) {
    canary.release(params.run);
    return { run: params.run };
  },
});

export const applyInterrupt = method({
  summary: 'End the canary of another change',
  rights: 'local',
  params: v.strictObject({ run }),
  result: done,
  run(params, daemon: Needs) {
    fileOf(daemon);
    daemon.canary.interrupt();
    return { run: params.run };
  },
});

export const applyRecall = method({
  summary: 'Save an earlier version of the configuration file',
  rights: 'local',
  params: v.strictObject({ hash: text('Its hash, from `changes`') }),
  result: v.object({ path: text('File in the data directory') }),
  run: async (params, daemon: Needs) => ({ path: await fileOf(daemon).recall(params.hash) }),
});
