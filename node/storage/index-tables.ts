import { FAILED_CHECK, FAILED_DOWNLOAD, packFailure } from '../../actors/services/indexes/failures.ts';
import { INDEX_VERSION, WATCH } from '../../protocol/demand/watch.ts';
import { fieldsTable, recordTable } from './record-table.ts';

export const WATCHES = fieldsTable('watches', WATCH);
export const INDEX_VERSIONS = fieldsTable('indexVersions', INDEX_VERSION);
export const FAILED_CHECKS = recordTable('failedChecks', FAILED_CHECK, packFailure);
export const FAILED_DOWNLOADS = recordTable('failedDownloads', FAILED_DOWNLOAD, packFailure);
