// Loaded into a daemon with `--import`. `prefetch = false` would also switch companions off, and so flatter trails.
import { Trails } from '../../../protocol/trails/trails.ts';

Trails.prototype.requested = () => ({ likely: [], questions: [] });
