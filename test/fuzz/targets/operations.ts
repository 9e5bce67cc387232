import { canaryLines, planLines } from '../../../node/cli/apply/text.ts';
import { sumOfEffects } from '../../../protocol/admin/canary/effect.ts';
import { figuresOf } from '../../../protocol/admin/canary/verdict.ts';
import { GAIN_PROTOCOL, GainLedger } from '../../../protocol/admin/monitoring/gain-ledger.ts';
import {
  SENDERS_PROTOCOL,
  TAIL_PROTOCOL,
  TOP_PROTOCOL,
} from '../../../protocol/admin/monitoring/request-messages.ts';
import { TALLIED } from '../../../protocol/admin/monitoring/response-counts.ts';
import { SiteHistory } from '../../../protocol/admin/monitoring/site-history.ts';
import { SITES_PROTOCOL } from '../../../protocol/admin/monitoring/site-messages.ts';
import { emptySums } from '../../../protocol/admin/monitoring/top-urls.ts';
import { MEMBERS_CALL, SURVEY_CALL } from '../../../protocol/admin/operator/calls.ts';
import {
  CHARTERS_CALL,
  COMMIT_CALL,
  HISTORY_CALL,
  HOLD_CALL,
  PREVIEW_CALL,
  REHEARSE_CALL,
  TRY_CALL,
} from '../../../protocol/admin/operator/change-calls.ts';
import {
  FORWARD_PROTOCOL,
  OrderVerifier,
  OUTCOME,
  signOrder,
} from '../../../protocol/admin/operator/orders.ts';
import { openReceipt, signReceipt } from '../../../protocol/admin/operator/receipts.ts';
import { RPC_CALL } from '../../../protocol/admin/operator/rpc-call.ts';
import { sumOfRehearsals } from '../../../protocol/admin/rehearsal/report.ts';
import { issueDelegation } from '../../../protocol/cluster/membership/delegation.ts';
import { rawPublicKey } from '../../../protocol/cluster/membership/pop-key.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Key16, SiteId } from '../../../protocol/core/ids.ts';
import { CANCELLATION_PROTOCOL } from '../../../protocol/demand/announcement.ts';
import { LOCATION_PROTOCOL } from '../../../protocol/placement/location-messages.ts';
import {
  type PurgeToken,
  receivedFrom,
  TOKENS_PROTOCOL,
  TokenSet,
} from '../../../protocol/purge/invalidation/tokens.ts';
import { founder, genesis, operator, START } from '../../property/consensus/decision/cluster.ts';
import { codecTarget, mustHold, type Target } from '../target.ts';

const [{ pop, signed }, ci] = [founder(1), founder(2)];
const site = 'shop' as SiteId;
const [run, key16, hash] = ['ab'.repeat(8), 'ab'.repeat(16) as Key16, 'ab'.repeat(32)];
const document = new Uint8Array(8);
const trust = { self: pop, operatorKey: rawPublicKey(operator), genesis, isRevoked: () => false };
const delegation = issueDelegation({ key: ci.pop, name: 'ci', expiry: START + 1 }, genesis, operator);
const order = { target: pop, name: 'hold', request: document, at: START, nonce: document };
const figures = figuresOf(() => 3);
const tally = TALLIED.map(() => 1.5);
const token: PurgeToken = {
  name: 'cms',
  site,
  sha256: hash,
  createdAt: START,
  expiresAt: START,
  revokedAt: null,
  via: [[pop, START]],
};
const place = { location: 'fra', storageMiB: 9 };

/** Merges the tokens of a peer as a PoP does, and passes them on. */
function merge(tokens: readonly PurgeToken[]): void {
  const revoked = new TokenSet([{ ...token, revokedAt: START }], () => true);
  const merged = revoked.with(tokens.map((one) => receivedFrom(one, pop, START)));
  mustHold(merged.get(hash)?.revokedAt === START, 'a revoked token has come back');
  const { encode, decode } = TOKENS_PROTOCOL.reply;
  mustHold(decode(encode(merged.differing([], 0))).tokens.length > 0, 'the tokens cannot be passed on');
}

/** The operator's calls, and the protocols for tokens, reports of sites and locations. */
export const operationTargets: readonly Target[] = [
  {
    ...codecTarget(
      'forwarded-order',
      FORWARD_PROTOCOL.request,
      [
        [new Uint8Array(), signOrder(order, genesis, operator)],
        [delegation, signOrder(order, genesis, ci.key)],
      ],
      ([credential, sealed]) => {
        const [{ name, at }] = new OrderVerifier(trust).openForwarded(credential, sealed, START);
        mustHold(name === order.name && at === order.at, 'a changed order was accepted');
      },
    ),
    share: 0.2,
  },
  {
    name: 'receipt',
    shape: 'messagepack',
    share: 0.2,
    seeds: [signReceipt(document, document, ci.key)],
    run: (input) =>
      mustHold(
        Buffer.compare(openReceipt(input, document, ci.pop), document) === 0,
        'a changed receipt was accepted',
      ),
  },
  codecTarget('change-rehearse', REHEARSE_CALL.request, [{ draft: document, fetches: true }]),
  codecTarget('order-outcome', OUTCOME, [document, new PresageError('CHANGE_BUSY', 'busy')]),
  codecTarget('survey', SURVEY_CALL.reply, [
    {
      pops: [{ signed, addresses: ['/ip4/192.0.2.1/tcp/7400'], release: '1.2.3', features: ['rules'] }],
      revocations: document,
    },
  ]),
  codecTarget('members-report', MEMBERS_CALL.reply, [{ decided: genesis, lacking: ['fra1'] }]),
  codecTarget('change-charters', CHARTERS_CALL.reply, [[document, document]]),
  codecTarget('change-hold', HOLD_CALL.request, [run]),
  codecTarget('change-try', TRY_CALL.request, [{ run, base: hash, draft: document, durationMs: 1000 }]),
  codecTarget('change-history', HISTORY_CALL.reply, [
    {
      applied: 1,
      revisions: [
        {
          version: 2,
          hash,
          previous: 1,
          at: START,
          signer: 'ci',
          key: pop,
          differences: [{ where: '', key: 'epoch', from: null, to: '"2s"' }],
          omitted: 0,
        },
      ],
    },
  ]),
  codecTarget('change-rehearsal', REHEARSE_CALL.reply, [
    {
      played: 9,
      fetched: 2,
      findings: [{ site: 'www', url: 'https://www.example/', before: '200', after: '404' }],
      doubts: ['no evidence'],
      cache: [{ site: 'www', stored: 4, setAside: 1, deleted: 0, restored: 0, isEstimate: false }],
    },
  ]),
  codecTarget('change-commit', COMMIT_CALL.request, [{ run, charter: document }]),
  codecTarget('change-standing', COMMIT_CALL.reply, [
    { version: 2, hash, seen: 3, needsRestart: false, drained: [pop] },
  ]),
  codecTarget(
    'change-preview',
    PREVIEW_CALL.reply,
    [
      {
        effect: {
          requests: 9,
          sites: [{ site, requests: 9, cacheable: 4 }],
          shifts: [{ site, kind: 'error', from: '200', to: '403', rule: 'block', requests: 9 }],
        },
        traffic: 9,
        unreachable: [{ origin: 'http://origin.example', reason: 'ECONNREFUSED' }],
      },
    ],
    ({ effect }) => {
      const differences = [{ where: '', key: 'a', from: null, to: 'b' }];
      planLines(
        {
          differences,
          effect: sumOfEffects([effect, effect]),
          risks: [],
          warnings: [],
          changesSites: true,
          needsCanary: false,
          rehearsal: sumOfRehearsals([]),
        },
        1,
      );
    },
  ),
  codecTarget(
    'change-trial',
    HOLD_CALL.reply,
    [{ state: 'passed', elapsedMs: 9, before: figures, during: figures, reasons: ['5xx'] }],
    (report) => report && canaryLines({ ...report, pop }),
  ),
  codecTarget(
    'tokens-call',
    TOKENS_PROTOCOL.request,
    [
      { type: 'push', tokens: [token, { ...token, sha256: 'cd'.repeat(32) }] },
      { type: 'pull', digest: [1, 2], first: 0 },
    ],
    (call) =>
      call.type === 'push'
        ? merge(call.tokens)
        : new TokenSet([token], () => true).differing(call.digest, call.first),
  ),
  codecTarget('tokens-reply', TOKENS_PROTOCOL.reply, [{ tokens: [token], next: 3 }], ({ tokens }) =>
    merge(tokens),
  ),
  codecTarget('sites-request', SITES_PROTOCOL.request, [{ site, spanMs: 60_000 }], ({ spanMs }) =>
    new SiteHistory().read(site, spanMs, START),
  ),
  codecTarget('sites-report', SITES_PROTOCOL.reply, [
    {
      rows: [
        { site, totals: tally, rates: tally, isOriginFailing: true, failure: { what: '503', ageMs: 9 } },
      ],
      steps: [null, tally],
    },
  ]),
  codecTarget('gain-request', GAIN_PROTOCOL.request, [{ site, lastDay: 20_000, days: 7 }], (request) =>
    new GainLedger().report(request),
  ),
  codecTarget('gain-report', GAIN_PROTOCOL.reply, [
    { sites: [[site, { uses: 1, demand: 40.5 }]], days: [{}, { uses: 1 }] },
  ]),
  codecTarget('cancellation', CANCELLATION_PROTOCOL.request, ['ab'.repeat(16) as Key16]),
  codecTarget('forwarded-rpc', RPC_CALL.request, [{ id: new Uint8Array(16), body: null }]),
  codecTarget('top-request', TOP_PROTOCOL.request, [{ by: 'errors', site, match: '/a', spanMs: 60_000 }]),
  codecTarget('senders-request', SENDERS_PROTOCOL.request, [
    { of: 'agents', by: 'bytes', site, match: '', spanMs: 60_000 },
  ]),
  codecTarget('top-report', TOP_PROTOCOL.reply, [
    { rows: [{ site, url: 'h/a', ...emptySums(), errorCause: '500', missCause: null }], totals: emptySums() },
  ]),
  codecTarget('tail-request', TAIL_PROTOCOL.request, [
    {
      id: 'a',
      filter: { site, match: '/a', method: 'GET', cache: null, statuses: [500, 599], minWaitMs: 0 },
    },
  ]),
  codecTarget('tail-report', TAIL_PROTOCOL.reply, [
    {
      requests: [
        {
          at: START,
          site,
          network: '::',
          method: 'GET',
          url: 'h/a',
          status: 200,
          cache: 'hit',
          cause: null,
          bytes: 1,
          waitMs: 0.5,
        },
      ],
      skipped: 0,
      isNew: false,
    },
  ]),
  codecTarget('location-call', LOCATION_PROTOCOL.request, [
    { ...place, uses: [{ key16, site, size: 9, requests: 2, holding: 'new' }] },
  ]),
  codecTarget('location-reply', LOCATION_PROTOCOL.reply, [{ ...place, unwanted: [key16] }]),
];
