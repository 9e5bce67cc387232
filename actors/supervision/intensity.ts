import type { Intensity } from '../kernel/supervisor.ts';

/** Restart limit of every supervisor. */
export const INTENSITY: Intensity = { restarts: 5, withinMs: 60_000 };
