import { join } from 'node:path';
import * as v from 'valibot';
import { SURVEY_CALL } from '../../../../protocol/admin/operator/calls.ts';
import type { OperatorHandler } from '../../../../protocol/admin/operator/handler.ts';
import type { ClusterDocuments } from '../../../cluster/documents.ts';
import { writePrivate } from '../../../cluster/files.ts';
import type { Identity } from '../../../cluster/identity.ts';
import { encodeExport } from '../../../cluster/recovery.ts';
import { exportStandalone } from '../../../cluster/standalone-export.ts';
import type { Config } from '../../../config/config.ts';
import { count, text } from '../results/fields.ts';
import { method } from './method.ts';

interface Needs {
  readonly config: Config;
  readonly siteFile: { readonly config: Config } | undefined;
  readonly operatorHandler: OperatorHandler;
  readonly identity: Identity;
  readonly operator: Pick<ClusterDocuments, 'charters'>;
}

/** It writes a file, because the link to the dashboard must not give access to the secrets in the charter. */
export const exportDocuments = method({
  summary: 'Save the signed documents, for a new operator.key',
  rights: 'local',
  params: v.strictObject({
    address: v.optional(text('Public address of a standalone PoP whose configuration names none')),
  }),
  result: v.object({
    path: text('File in the data directory, for `presage keys recover`'),
    version: count('Version of the charter in it'),
  }),
  command: { section: 'cluster', options: { address: '--address <IP>' } },

  async run({ address }, { config, siteFile, operatorHandler, identity, operator }: Needs) {
    const charter = operator.charters.signed();
    const { membership } = identity;
    const path = join(config.dataDir, 'export.pem');
    if (!membership || !charter) {
      await writePrivate(path, exportStandalone(siteFile?.config ?? config, identity, address));
      return { path, version: 1 };
    }
    const survey = await operatorHandler.answer(SURVEY_CALL.name, new Uint8Array(), {
      delegation: undefined,
    });
    await writePrivate(path, encodeExport(membership.cluster, charter.encoded, survey));
    return { path, version: charter.terms.version };
  },

  print: ({ path, version }) =>
    `${path} has version ${version} of the charter, with its secrets.\nMove it to your computer, and run: presage keys recover export.pem --dir NEW`,
});
