import * as v from 'valibot';
import { amount, mapCodec } from '../monitoring/messages.ts';
import { streamProtocol } from '../ports/streams.ts';
import { rows, text } from '../wire/schemas.ts';
import { PART_LENGTH_MAX } from './prints.ts';
import { TRAIT_LENGTH_MAX } from './traits.ts';

/**
 * Why a client got, or would have got, something else than the origin's response to its own request. The worst is first.
 * - `request`: the response depends on a trait of the request
 * - `token`: each response has a token of its own
 * - `rule`: the rule itself responds, or withholds a cookie
 * - `random`: the responses to equal requests differ
 * - `unknown`: the responses so far do not tell
 * - `time`: the content has changed since it was stored
 */
export const CAUSES = ['request', 'token', 'rule', 'random', 'unknown', 'time'] as const;
export type Cause = (typeof CAUSES)[number];

/** Maximum numbers in a report: of rules, of the findings of each, and of the traits, parts and examples of a finding. */
export const RULES_MAX = 256;
export const FINDINGS_MAX = 12;
export const NAMED_MAX = 3;
export const EXAMPLE_LENGTH_MAX = 200;

const finding = v.object({
  cause: v.picklist(CAUSES),
  pattern: text(64),
  responses: amount,
  /** Whether it is certain enough to be a problem of the PoP. */
  isProblem: v.boolean(),
  traits: rows(text(TRAIT_LENGTH_MAX), NAMED_MAX),
  parts: rows(text(PART_LENGTH_MAX), NAMED_MAX),
  examples: rows(text(EXAMPLE_LENGTH_MAX), NAMED_MAX),
});
export type Finding = v.InferOutput<typeof finding>;

/** See the result of the RPC method `checks`. */
const counts = v.object({
  requests: amount,
  compared: amount,
  uncompared: amount,
  different: amount,
  outdated: amount,
  savedHits: amount,
  savedMs: amount,
  savedBytes: amount,
  lostHits: amount,
});
export type Counts = v.InferOutput<typeof counts>;

export const countsOf = (countOf: (name: keyof Counts) => number): Counts =>
  Object.fromEntries(
    Object.keys(counts.entries).map((name) => [name, countOf(name as keyof Counts)]),
  ) as Counts;

const ruleReport = v.object({
  site: text(64),
  /** Empty for the responses that the origin's own headers let Presage share. */
  rule: text(128),
  isTrial: v.boolean(),
  counts,
  findings: rows(finding, FINDINGS_MAX),
});
export type RuleReport = v.InferOutput<typeof ruleReport>;

/** `site` is null for all sites that the caller may know. */
const checksRequest = v.object({ site: v.nullable(text(64)) });
export type ChecksRequest = v.InferOutput<typeof checksRequest>;
const checksReport = v.object({ rules: rows(ruleReport, RULES_MAX) });
export type ChecksReport = v.InferOutput<typeof checksReport>;

export const CHECKS_PROTOCOL = streamProtocol<ChecksRequest, ChecksReport>({
  name: 'checks',
  id: '/presage/checks/1',
  concurrency: 4,
  request: mapCodec('checks request', checksRequest, 512),
  reply: mapCodec('checks reply', checksReport, 16_384 * RULES_MAX, 512 * RULES_MAX),
});
