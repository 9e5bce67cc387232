import { FAILED_CHECK, FAILED_DOWNLOAD, packFailure } from '../../actors/services/indexes/failures.ts';
import { INDEX_VERSION, packVersion, packWatch, WATCH } from '../../protocol/demand/watch.ts';
import { recordTable } from './record-table.ts';

export const WATCHES = recordTable('watches', WATCH, packWatch);
export const INDEX_VERSIONS = recordTable('indexVersions', INDEX_VERSION, packVersion);
export const FAILED_CHECKS = recordTable('failedChecks', FAILED_CHECK, packFailure);
export const FAILED_DOWNLOADS = recordTable('failedDownloads', FAILED_DOWNLOAD, packFailure);
