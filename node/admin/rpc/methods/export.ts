import { join } from 'node:path';
import * as v from 'valibot';
import { FULL_SURVEY_CALL } from '../../../../protocol/admin/operator/calls.ts';
import type { OperatorHandler } from '../../../../protocol/admin/operator/handler.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { ClusterDocuments } from '../../../cluster/documents.ts';
import { writePrivate } from '../../../cluster/files.ts';
import type { Identity } from '../../../cluster/identity.ts';
import { encodeExport } from '../../../cluster/recovery.ts';
import type { Config } from '../../../config/config.ts';
import { count, text } from '../results/fields.ts';
import { method } from './method.ts';

interface Needs {
  readonly config: Pick<Config, 'dataDir'>;
  readonly operatorHandler: OperatorHandler;
  readonly identity: Identity;
  readonly operator: Pick<ClusterDocuments, 'charters'>;
}

/** It writes a file, because the link to the dashboard must not give access to the secrets in the charter. */
export const exportDocuments = method({
  summary: 'Save the signed documents, to replace a lost operator.key',
  params: v.strictObject({}),
  result: v.object({
    path: text('File in the data directory, for `presage keys recover`'),
    version: count('Version of the charter in it'),
  }),
  command: {},

  async run(_params, { config, operatorHandler, identity: { membership }, operator }: Needs) {
    const charter = operator.charters.signed();
    if (!membership || !charter)
      throw new PresageError('RPC_PARAMS', 'a standalone PoP has no signed documents');
    const survey = await operatorHandler.answer(FULL_SURVEY_CALL.name, new Uint8Array(), {
      delegation: undefined,
    });
    const path = join(config.dataDir, 'export.pem');
    await writePrivate(path, encodeExport(membership.cluster, charter.encoded, survey));
    return { path, version: charter.terms.version };
  },

  print: ({ path, version }) =>
    `${path} has version ${version} of the charter, with its secrets.\nMove it to your computer, and run: presage keys recover export.pem --dir NEW`,
});
