import { PresageError } from '../../protocol/core/errors.ts';
import type { Key16, PopId, RegionId } from '../../protocol/core/ids.ts';
import type { DemandClock } from '../../protocol/core/ports/clock.ts';
import type { Table } from '../../protocol/core/ports/database.ts';
import type { Gossip } from '../../protocol/core/ports/gossip.ts';
import {
  ANNOUNCEMENT_TOPIC,
  ANNOUNCEMENTS_MAX,
  type Announcement,
  schemesOf,
} from '../../protocol/demand/announcement.ts';
import type { AnnouncedFile } from '../../protocol/placement/replica-utility.ts';
import { ANNOUNCED_S } from '../../protocol/placement/utility.ts';
import type { Name, Names } from '../../protocol/sites/resources.ts';
import type { ActorContext, ActorReply, Behavior, CreateBehavior } from '../kernel/actor.ts';
import { publish, subscribe } from '../kernel/gossip.ts';

/** An announcement made on this PoP, with the name that other PoPs need to fetch the resource. */
export interface OwnAnnouncement {
  readonly announcement: Announcement;
  readonly name: Name;
}

/** An announcement, and the PoP on which it was made. */
export interface ListedAnnouncement extends Announcement {
  readonly by: PopId;
}

export type AnnouncerMessage =
  /** An operator's announcement; answered when it is durable. */
  | { readonly type: 'announce'; readonly own: OwnAnnouncement; readonly reply: ActorReply<void> }
  /** Drops the announcements of a resource here. Answered with whether this PoP had made one, when that is durable. */
  | { readonly type: 'cancel'; readonly key16: Key16; readonly reply: ActorReply<boolean> }
  /** The open announcements of all PoPs. */
  | { readonly type: 'list'; readonly reply: ActorReply<readonly ListedAnnouncement[]> };

/** Public messages, and the private ones that only the actor itself can send. */
type Message = AnnouncerMessage | { readonly type: 'tick' };

export interface AnnouncerDeps {
  readonly self: PopId;
  readonly gossip: Gossip;
  readonly demand: DemandClock;
  readonly table: Table<OwnAnnouncement>;
  readonly names: Names;
  /** PoPs among which demand from a region, or from everywhere, is divided; 0 if this PoP is none of them. */
  popsFor(region: RegionId | undefined): number;
  /** Receives the announcements of this PoP whose demand is about to begin. */
  due(own: readonly Announcement[]): void;
  /** Receives all announcements that concern this PoP now. */
  announced(announced: readonly AnnouncedFile[]): void;
}

/** How long before and after its start an announcement has effect, demand ms. */
export const LEAD_MS = 1_000 * ANNOUNCED_S;
const TICK_MS = 5_000;
/** Interval at which own announcements are repeated, real ms, because a PoP may have joined or missed them. */
const REPEAT_MS = 60_000;

/** Tracks the announcements of all PoPs and reports those that are due to the replicator. */
export const createAnnouncer =
  (deps: AnnouncerDeps): CreateBehavior<Message> =>
  async (context) => {
    const own: Announcement[] = [];
    for await (const [, { announcement, name }] of deps.table.entries()) {
      own.push(announcement);
      deps.names.learn(announcement.key16, name);
    }
    return new Announcer(deps, context, own);
  };

class Announcer implements Behavior<Message> {
  readonly #deps: AnnouncerDeps;
  readonly #context: ActorContext<Message>;
  /** The latest announcements of each PoP. Only those of this PoP are on disk, because the others repeat theirs. */
  readonly #announcements = new Map<PopId, readonly Announcement[]>();
  #publishedAt = 0;
  /** Demand time until which a peer may still act on an announcement that was cancelled here, ms. */
  #cancelledUntil = 0;

  constructor(deps: AnnouncerDeps, context: ActorContext<Message>, own: readonly Announcement[]) {
    this.#deps = deps;
    this.#context = context;
    this.#announcements.set(deps.self, own);
    subscribe(context, deps.gossip, ANNOUNCEMENT_TOPIC, (author, list) => {
      this.#announcements.set(author, list);
      return { verdict: 'accept' };
    });
    // Tick more often where demand time is fast, as in the demo, or the ticks could miss the lead time before a start.
    context.every(Math.min(TICK_MS, LEAD_MS / 4 / deps.demand.speed), { type: 'tick' });
  }

  receive(message: Message): void | Promise<void> {
    switch (message.type) {
      case 'announce':
        return this.#announce(message.own, message.reply);
      case 'cancel':
        return this.#cancel(message.key16, message.reply);
      case 'list':
        return message.reply.ok(
          [...this.#announcements].flatMap(([by, list]) => list.map((one) => ({ ...one, by }))),
        );
      case 'tick':
        return this.#tick();
    }
  }

  get #own(): readonly Announcement[] {
    return this.#announcements.get(this.#deps.self) ?? [];
  }

  async #announce(announced: OwnAnnouncement, reply: ActorReply<void>): Promise<void> {
    const { name, announcement: stated } = announced;
    const others = this.#own.filter(({ key16 }) => key16 !== stated.key16);
    // A second announcement replaces the first, but its URL may be another one for the operator.
    const schemes = schemesOf([...this.#own.filter(({ key16 }) => key16 === stated.key16), stated]);
    const announcement = { ...stated, schemes };
    if (others.length >= ANNOUNCEMENTS_MAX) {
      reply.fail(new PresageError('MAILBOX_FULL', `${ANNOUNCEMENTS_MAX} announcements are open already`));
      return;
    }
    await this.#deps.table.put(announcement.key16, { announcement, name }, { sync: true });
    this.#deps.names.learn(announcement.key16, name);
    this.#announcements.set(this.#deps.self, [...others, announcement]);
    reply.ok();
    await this.#publish();
  }

  async #cancel(key16: Key16, reply: ActorReply<boolean>): Promise<void> {
    const own = this.#own.find((one) => one.key16 === key16);
    if (own) await this.#deps.table.del(key16, { sync: true });
    for (const [pop, list] of this.#announcements)
      this.#announcements.set(
        pop,
        list.filter((one) => one.key16 !== key16),
      );
    reply.ok(own !== undefined);
    if (!own) return;
    this.#cancelledUntil = Math.max(this.#cancelledUntil, own.at + LEAD_MS);
    await this.#publish();
  }

  async #tick(): Promise<void> {
    const { self, table, demand, popsFor, announced } = this.#deps;
    const now = demand.now();
    for (const [pop, list] of this.#announcements) {
      const open = list.filter(({ at }) => now <= at + LEAD_MS);
      if (open.length === list.length) continue;
      this.#announcements.set(pop, open);
      if (pop !== self) continue;
      // A row that a full disk cannot delete is dropped after the next start.
      for (const { key16, at } of list) if (now > at + LEAD_MS) await table.del(key16).catch(() => undefined);
    }
    if (this.#context.clock.monotonic() - this.#publishedAt >= REPEAT_MS) await this.#publish();
    this.#deps.due(this.#own.filter(({ at }) => now >= at - LEAD_MS));
    announced(
      [...this.#announcements].flatMap(([reporter, list]) =>
        list
          .filter(({ at }) => now >= at - LEAD_MS)
          .flatMap(({ key16, at, expect, region, schemes }) => {
            const pops = popsFor(region);
            return pops > 0
              ? [{ key16, reporter, size: 0, requests: expect / pops, start: at, schemes }]
              : [];
          }),
      ),
    );
  }

  async #publish(): Promise<void> {
    this.#publishedAt = this.#context.clock.monotonic();
    // After a cancellation, publish even an empty list. It replaces the earlier one at PoPs that have missed the
    // cancellation or do not know that call.
    if (this.#own.length === 0 && this.#deps.demand.now() > this.#cancelledUntil) return;
    await publish(this.#context, this.#deps.gossip, ANNOUNCEMENT_TOPIC, this.#own);
  }
}
