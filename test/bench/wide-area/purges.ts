import { createHmac } from 'node:crypto';
import type { PopId } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { PurgeSet } from '../../../protocol/purge/invalidation/purge-set.ts';
import { Absence } from '../../../protocol/purge/notices/absence.ts';
import type { Acknowledged } from '../../../protocol/purge/notices/acknowledgments.ts';
import { Ledger } from '../../../protocol/purge/notices/ledger.ts';
import {
  NOTICES_PROTOCOL,
  NOTICES_TOPIC,
  type NoticesCall,
  type NoticesReply,
} from '../../../protocol/purge/notices/messages.ts';
import type { UnverifiedNotice } from '../../../protocol/purge/notices/notice.ts';
import { NOTICES_TICK_MS, Notices } from '../../../protocol/purge/notices/notices.ts';
import type { NoticesEffect, NoticesInput } from '../../../protocol/purge/notices/steps.ts';
import { popOf } from '../../sim/consensus/pop.ts';
import { VirtualClock } from '../../sim/world/clock.ts';
import { SITE, secretOf, url } from '../../unit/purge/invalidation/pops.ts';
import { linksOf, meshOf } from './overlay.ts';
import { placePops, type RoundTrips } from './round-trips.ts';
import { type Service, WideNetwork } from './wide-network.ts';

/** Range of the duration of an fsync. */
const DISK_MS = [2, 10] as const;
/** Interval between purges, long enough that they do not overlap. */
const EVERY_MS = 3_000;
/** Time for the initial reconciliation. */
const SETTLE_MS = 20_000;

export interface PurgesOptions {
  readonly trips: RoundTrips;
  readonly pops: number;
  readonly seed: number;
  readonly purges: number;
  readonly service: Service;
}

/** Latencies in ms, one value per purge. */
export interface Purges {
  /** Time from the request until the last PoP has applied the purge. */
  readonly inForce: readonly number[];
  /** Time from the request until the last PoP has acknowledged the purge. */
  readonly acknowledged: readonly number[];
  readonly slowestPathMs: number;
}

const mac = (pop: PopId, bytes: Uint8Array) => createHmac('sha512', pop).update(bytes).digest();

interface World {
  readonly clock: VirtualClock;
  readonly network: WideNetwork;
  readonly random: ReturnType<typeof seededRandom>;
  readonly nodes: Node[];
  readonly roster: readonly PopId[];
  applied(id: string): void;
}

/** The notices machine of one PoP, with a simulated disk and network. */
class Node {
  readonly #world: World;
  readonly #index: number;
  readonly #purges: PurgeSet;
  readonly #machine: Notices;
  readonly #issues = new Map<number, (result: Acknowledged) => void>();
  readonly #replies = new Map<number, (reply: NoticesReply) => void>();
  #token = 0;

  constructor(world: World, index: number) {
    this.#world = world;
    this.#index = index;
    const self = popOf(index);
    this.#purges = new PurgeSet({ self, secretOf });
    this.#machine = new Notices({
      ledger: new Ledger({ self, sign: (bytes) => mac(self, bytes), kinds: [this.#purges] }),
      verify: (pop, bytes, signature) => mac(pop, bytes).equals(signature),
      standalone: false,
      absence: new Absence(false),
      unwritten: [],
      certified: () => true,
      roster: () => world.roster,
    });
    this.#tick(world.random.float() * NOTICES_TICK_MS);
  }

  #tick(delayMs: number): void {
    this.#world.clock.after(delayMs, () => {
      this.step({ type: 'tick' });
      this.#tick(NOTICES_TICK_MS);
    });
  }

  issue(path: string, done: (result: Acknowledged) => void): void {
    const token = ++this.#token;
    this.#issues.set(token, done);
    const bodies = this.#purges.purgesFor(SITE, url(path), false);
    this.step({ type: 'issue', token, request: { kind: 'purge', bodies, wait: true, waitMs: 60_000 } });
  }

  step(input: NoticesInput): void {
    for (const effect of this.#machine.step(input, this.#world.clock.now)) this.#carryOut(effect);
  }

  #carryOut(effect: NoticesEffect): void {
    const { clock, network, random, nodes } = this.#world;
    const from = this.#index;
    switch (effect.type) {
      case 'persist': {
        const [least, most] = DISK_MS;
        clock.after(least + random.float() * (most - least), () =>
          this.step({ type: 'persisted', token: effect.token }),
        );
        return;
      }
      case 'publish':
        network.publish({
          topic: 'notices',
          from,
          length: NOTICES_TOPIC.message.encode(effect.notices).length,
          flood: true,
          heard: (to) => nodes[to]!.#hear(popOf(from), effect.notices),
        });
        return;
      case 'call': {
        const to = this.#world.roster.indexOf(effect.peer);
        network.send('notices', from, to, NOTICES_PROTOCOL.request.encode(effect.call).length, () =>
          nodes[to]!.#request(popOf(from), effect.call, (reply) =>
            network.send('notices', to, from, NOTICES_PROTOCOL.reply.encode(reply).length, () =>
              this.step({ type: 'answered', token: effect.token, reply }),
            ),
          ),
        );
        return;
      }
      case 'reply':
        this.#replies.get(effect.token)?.(effect.reply);
        this.#replies.delete(effect.token);
        return;
      case 'settled':
        this.#issues.get(effect.token)?.(effect.result);
        this.#issues.delete(effect.token);
        return;
      case 'applied':
        for (const { id } of effect.notices) this.#world.applied(id);
        return;
      case 'refused':
        throw effect.error;
      case 'fault':
        throw new Error(`a fault among honest PoPs: ${effect.code}`);
      case 'reconciled':
    }
  }

  #hear(author: PopId, notices: readonly UnverifiedNotice[]): void {
    const { verdict, effects } = this.#machine.gossiped(author, notices, this.#world.clock.now);
    if (verdict.verdict !== 'accept') throw new Error(`an honest purge was rejected: ${verdict.code}`);
    for (const effect of effects) this.#carryOut(effect);
  }

  #request(from: PopId, call: NoticesCall, reply: (reply: NoticesReply) => void): void {
    const token = ++this.#token;
    this.#replies.set(token, reply);
    this.step({ type: 'request', token, from, call });
  }
}

/**
 * Issues purges from different PoPs, with the real state machines on a simulated wide-area network. Throws unless all
 * PoPs apply and acknowledge each purge.
 */
export function spreadPurges({ trips, pops, seed, purges, service }: PurgesOptions): Purges {
  const random = seededRandom(seed);
  const clock = new VirtualClock();
  const area = placePops(trips, pops, random);
  const roster = Array.from({ length: pops }, (_, index) => popOf(index));
  const links = linksOf(roster);
  const network = new WideNetwork(clock, area, { links, mesh: meshOf(links, random) }, service);
  const times = new Map<string, number[]>();
  const nodes: Node[] = [];
  const applied = (id: string) => times.set(id, [...(times.get(id) ?? []), clock.now]);
  const world: World = { clock, network, random, nodes, roster, applied };
  for (let index = 0; index < pops; index += 1) nodes.push(new Node(world, index));
  for (const [index, peers] of links.entries()) {
    for (const peer of peers) nodes[index]!.step({ type: 'peer', peer: popOf(peer), up: true });
  }
  clock.run(SETTLE_MS);

  const inForce: number[] = [];
  const acknowledged: number[] = [];
  for (let number = 0; number < purges; number += 1) {
    const began = clock.now;
    let settledAt: number | undefined;
    times.clear();
    nodes[(number * 37) % pops]!.issue(`a.example/${number}`, (result) => {
      settledAt = clock.now;
      if (result.missing.length > 0) throw new Error(`${result.missing.length} PoPs have not acknowledged`);
    });
    clock.run(EVERY_MS);
    const [all = []] = [...times.values()];
    if (times.size !== 1 || all.length !== pops || settledAt === undefined) {
      throw new Error(`a purge was applied at ${all.length} of ${pops} PoPs`);
    }
    inForce.push(Math.max(...all) - began);
    acknowledged.push(settledAt - began);
  }
  return { inForce, acknowledged, slowestPathMs: area.slowestMs };
}
