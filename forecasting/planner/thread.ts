import type { Remote, Thread } from '../../protocol/core/ports/threads.ts';
import type { Planner } from './planner.ts';

/** The planner's methods for actors, which call them from another thread. */
export type PlannerHandle = Remote<Planner>;
export type PlannerThread = Thread<Planner>;
