import { INDEX_VERSION, packVersion, packWatch, WATCH } from '../../protocol/demand/watch.ts';
import { recordTable } from './record-table.ts';

export const WATCHES = recordTable('watches', WATCH, packWatch);
export const INDEX_VERSIONS = recordTable('indexVersions', INDEX_VERSION, packVersion);
