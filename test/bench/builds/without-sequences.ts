// Loaded into a daemon with `--import`. `prefetch = false` would also switch companions off, and so flatter trails.
import { Trails } from '../../../protocol/placement/sequences/sequences.ts';

Trails.prototype.requested = () => ({ likely: [], questions: [] });
