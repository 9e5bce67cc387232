import * as v from 'valibot';
import { SITES_MAX } from '../../cluster/charter/features.ts';
import { rows, text, uint } from '../../core/wire/schemas.ts';

/** What a PoP tells `presage apply`, over the operator's connection or the local RPC. */

export const SHIFTS_MAX = 256;
export const ORIGINS_MAX = 64;
/** Bounds of the time for which a canary counts responses, real ms. It must end within a minute. */
export const CANARY_MIN_MS = 1_000;
export const CANARY_MAX_MS = 45_000;

const count = (description: string) => v.pipe(uint(), v.description(description));
const words = (description: string) => v.pipe(text(4096), v.description(description));
const list = <S extends v.GenericSchema>(row: S, max: number, description: string) =>
  v.pipe(rows(row, max), v.description(description));

const site = words('Id of the site; empty for hosts without one');

const shift = v.object({
  site,
  kind: v.pipe(
    v.picklist(['error', 'loop', 'redirect', 'response', 'bypass', 'cache', 'origin', 'refetch']),
    v.description(
      'A new error, redirect loop or redirect, another response, a new bypass or its end, another origin, or stored responses that are fetched again',
    ),
  ),
  from: words('What the requests get now'),
  to: words('What they would get'),
  rule: v.nullable(words('The rule that decides it')),
  requests: count('Number of requests'),
});
/** Requests of one site that a new charter treats differently, in one way. */
export type Shift = v.InferOutput<typeof shift>;

const effect = v.object({
  requests: count('Requests for which the sample stands'),
  sites: list(
    v.object({
      site,
      requests: count('Its requests in the sample'),
      cacheable: count('Those whose response other clients can use'),
    }),
    2 * SITES_MAX + 1,
    'The sites with requests',
  ),
  shifts: list(
    shift,
    SHIFTS_MAX,
    'What would change, the largest share of a site first. Of more than 256, harmless ones are left out.',
  ),
});
/** What a new charter would change for some requests. */
export type Effect = v.InferOutput<typeof effect>;

export const PREVIEW = v.object({
  effect,
  traffic: count('Requests to the changed sites in about the last minute'),
  unreachable: list(
    v.object({ origin: words('Its URL'), reason: words('Why the connection failed') }),
    ORIGINS_MAX,
    'New origins that accept no connection from the PoP',
  ),
});
export type Preview = v.InferOutput<typeof PREVIEW>;

const figures = v.object({
  requests: count('Responses'),
  hits: count('Those from the store'),
  uncacheable: count('Those that no other client can use'),
  redirects: count('Those with 3xx, except 304'),
  clientErrors: count('Those with 4xx'),
  serverErrors: count('Those with 5xx'),
});
export type CanaryFigures = v.InferOutput<typeof figures>;

export const CANARY_REPORT = v.object({
  state: v.pipe(
    v.picklist(['running', 'passed', 'failed']),
    v.description('A canary that has passed continues until it is confirmed, or its hold ends'),
  ),
  elapsedMs: count('Time for which it has counted responses'),
  before: v.pipe(figures, v.description('The changed sites in about the minute before')),
  during: v.pipe(figures, v.description('The same sites during the canary')),
  reasons: list(words('What got worse'), SITES_MAX, 'Why it has failed'),
});
export type CanaryReport = v.InferOutput<typeof CANARY_REPORT>;
