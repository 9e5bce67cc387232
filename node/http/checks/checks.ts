import { CheckLedger } from '../../../protocol/admin/checks/ledger.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Reply } from '../cache/reply.ts';
import type { Fills } from '../fills/fills.ts';
import { Picker } from './picker.ts';
import { ShadowMode } from './shadow-mode.ts';
import { SpotChecks } from './spot-checks.ts';

/** Compares what rules serve, or would serve, with what the origin sends. Runs in the main thread. */
export class Checks {
  readonly ledger = new CheckLedger();
  readonly picker: Picker;
  readonly spots: SpotChecks;
  readonly shadowMode: ShadowMode;

  constructor(context: EdgeContext, fills: Fills) {
    this.spots = new SpotChecks(context, fills, this.ledger);
    this.shadowMode = new ShadowMode(context, this.ledger);
    this.picker = new Picker(this.spots, context.options.makesBackgroundRequests);
  }

  /** Returns a reply from the store, or now and then the origin's response in its place. Times are monotonic ms. */
  sampled(exchange: Exchange, reply: Reply, now: number): Reply | Promise<Reply> {
    const { kind, stored } = reply.source;
    if (kind !== 'hit' || !stored) return reply;
    const isChosen =
      this.spots.hasChosen(exchange.request) || this.picker.takesForCheck(exchange, stored, now);
    return isChosen ? this.spots.replyTo(exchange, reply) : reply;
  }

  /** Learns from a reply that is about to be sent, and returns the one to send. */
  watched(exchange: Exchange, reply: Reply, startedAt: number): Reply {
    return exchange.resolved.site.trial ? this.shadowMode.watched(exchange, reply, startedAt) : reply;
  }

  /** Call this when a site changes, because its results would describe the previous rules. */
  forget(site: SiteId): void {
    for (const part of [this.ledger, this.spots]) part.forget(site);
  }
}
