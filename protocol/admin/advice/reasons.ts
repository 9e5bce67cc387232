interface ReasonSpec {
  /** Completes "requests wait because …". */
  readonly why: string;
  /** What an operator can do. Absent if such waits are normal, so that they never make a site a problem. */
  readonly remedy?: string;
}

/** Why a request waited for the origin. */
export const REASONS = {
  'no-lifetime': {
    why: 'the origin states no lifetime',
    remedy: 'Let the origin send Cache-Control, or set `lifetime` in a rule.',
  },
  'no-cache': {
    why: 'the origin demands a revalidation each time',
    remedy: 'If outdated content does no harm, set `lifetime` and `ignore = ["lifetime"]` in a rule.',
  },
  'no-store': {
    why: 'the origin marks its responses as private or no-store',
    remedy: 'Only if they are the same for everybody, set `lifetime` and `ignore = ["no-store"]` in a rule.',
  },
  'set-cookie': {
    why: 'the responses set cookies',
    remedy: 'If clients do not need them, set `lifetime` and `ignore = ["set-cookie"]` in a rule.',
  },
  cookie: {
    why: 'the responses may depend on the cookies of the client',
    remedy:
      'Where cookies do not matter, set `stripCookies = true` in a rule. Otherwise name them in `key.cookies`.',
  },
  authorization: {
    why: 'the requests carry credentials',
    remedy: 'Let clients read public files without credentials.',
  },
  reload: {
    why: 'clients ask for a revalidation',
    remedy: 'Set `ignore = ["reload"]` in a rule.',
  },
  unstorable: {
    why: 'the responses cannot be stored',
    remedy: '`presage explain URL` shows the reason.',
  },
  first: { why: 'no PoP had the response yet' },
  expired: { why: 'the stored response had expired or was purged' },
  bypass: { why: 'a rule passes them on' },
  check: { why: 'a spot check has compared a hit with the origin' },
  method: { why: 'their method is not cached' },
  error: { why: 'the origin responds with an error' },
} as const satisfies Record<string, ReasonSpec>;

export type Reason = keyof typeof REASONS;

export const specOfReason = (reason: Reason): ReasonSpec => REASONS[reason];

/** Whether a change of the site or its origin could avoid such waits. */
export const isAvoidable = (reason: Reason): boolean => 'remedy' in REASONS[reason];
