// Loaded into a daemon with `--import`. `prefetch = false` would also switch companions off, and so flatter trails.
import { RequestSequences } from '../../../protocol/placement/sequences/sequences.ts';

RequestSequences.prototype.requested = () => ({ likely: [], questions: [] });
