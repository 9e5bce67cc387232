import * as v from 'valibot';
import type { Actors } from '../../../actors/supervision/actors.ts';
import type { PopId } from '../../../protocol/ids.ts';
import type { Acknowledged } from '../../../protocol/notices/acknowledgments.ts';
import type { NoticeRequest } from '../../../protocol/notices/steps.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import type { Peers } from '../../../protocol/ports/peers.ts';
import type { Identity } from '../../cluster/identity.ts';
import type { Network } from '../../network/network.ts';
import { takesPurges } from '../../network/protocols.ts';
import { decimal, printable, table } from '../../platform/terminal.ts';
import type { DrainNeeds } from './drain-state.ts';
import { boolean, integer, list, number, text } from './fields.ts';
import { byName, popName } from './names.ts';

/** Time for writing the notice to disk, in addition to the wait for acknowledgments, real ms. */
const WRITE_MS = 5_000;

/** Parameters of methods that send a notice to all PoPs. */
export const waiting = {
  wait: v.optional(
    boolean('Wait for all reachable PoPs; the command exits with 1 if one does not acknowledge'),
    false,
  ),
  timeoutMs: v.optional(integer(1, 600_000, 'Longest wait, ms'), 10_000),
};
export const WAITING_OPTIONS = { wait: '--wait', timeoutMs: '--timeout <MS>' };

export const popFields = { pop: text('Peer id'), name: text('Name of the PoP') };

/** Fields of results that show which PoPs have applied a notice. */
export const delivery = {
  acknowledged: list(
    v.object({ ...popFields, afterMs: number('Time from the call to the acknowledgment, real ms') }),
    'PoPs that have applied it, this one first',
  ),
  missing: list(
    v.object({ ...popFields, code: text('Error code, or `not-awaited`') }),
    'PoPs that have not acknowledged and are not drained; they apply it once they are connected',
  ),
  drained: list(v.object(popFields), 'Drained PoPs that have not acknowledged; they do not count as missing'),
  complete: boolean('Whether the call waited and all reachable PoPs have acknowledged'),
  tookMs: number('Duration of the call, real ms'),
};
const deliveryObject = v.object(delivery);
export type Delivery = v.InferOutput<typeof deliveryObject>;

export interface DeliveryNeeds extends DrainNeeds {
  readonly actors: Pick<Actors, 'notices'>;
  readonly clock: Clock;
  readonly identity: Identity;
  readonly network: Pick<Network, 'isLinked' | 'profileOf'> | undefined;
  readonly peers: Peers;
}

type Request = Pick<NoticeRequest, 'kind' | 'bodies'>;

/** Sends notices to all PoPs. Returns the numbers of the notices. There must be at least one request. */
export async function deliver(
  daemon: DeliveryNeeds,
  requests: readonly Request[],
  { wait, timeoutMs }: { readonly wait: boolean; readonly timeoutMs: number },
): Promise<{ seqs: number[]; delivery: Delivery }> {
  const { actors, clock } = daemon;
  const startedAt = clock.monotonic();
  const issue = (request: Request) =>
    actors.notices.ask<Acknowledged>(
      (reply) => ({ type: 'issue', request: { ...request, wait, waitMs: timeoutMs }, reply }),
      timeoutMs + WRITE_MS,
    );
  const results = await Promise.all(requests.map(issue));
  return {
    seqs: results.map(({ seq }) => seq),
    delivery: { ...summarize(daemon, results, wait), tookMs: clock.monotonic() - startedAt },
  };
}

/** A PoP has acknowledged if it has acknowledged all notices. */
function summarize(
  daemon: DeliveryNeeds,
  results: readonly Acknowledged[],
  wait: boolean,
): Omit<Delivery, 'tookMs'> {
  const connected = new Set(daemon.peers.connected());
  const row = (id: PopId) => ({ pop: id, name: popName(daemon, id) });
  const silent = [...new Set(results.flatMap((one) => one.missing))];
  const missing = silent.filter((id) => !daemon.drains.of(id));
  const everywhere = [...new Set(results.flatMap((one) => [...one.acknowledged.keys()]))].filter((id) =>
    results.every((one) => one.acknowledged.has(id)),
  );
  const isIncompatible = (id: PopId) => {
    const profile = daemon.network?.profileOf(id);
    return profile !== undefined && !takesPurges(profile);
  };
  const codeOf = (id: PopId) => {
    if (isIncompatible(id)) return 'PEER_INCOMPATIBLE';
    if (results.some(({ refused }) => refused.has(id))) return 'PEER_REFUSED';
    if (!connected.has(id)) return 'PEER_UNKNOWN';
    return wait ? 'PEER_TIMEOUT' : 'not-awaited';
  };
  return {
    acknowledged: [
      { ...row(daemon.identity.self), afterMs: 0 },
      ...everywhere.map((id) => ({
        ...row(id),
        afterMs: Math.max(...results.map(({ acknowledged }) => acknowledged.get(id) ?? 0)),
      })),
    ],
    missing: missing.map((id) => ({ ...row(id), code: codeOf(id) })),
    drained: silent.filter((id) => daemon.drains.of(id)).map(row),
    complete: wait && missing.every((id) => !connected.has(id) && !daemon.network?.isLinked(id)),
  };
}

export const exitCode = (
  { complete }: Delivery,
  { wait }: { readonly wait?: boolean | undefined },
): number => (wait && !complete ? 1 : 0);

export function deliveryTable({ acknowledged, missing, drained, complete }: Delivery): string {
  const absent = missing.filter(({ code }) => code !== 'not-awaited');
  const rows = [
    ...byName(acknowledged).map((one) => [one.name, 'acknowledged', `${decimal(one.afterMs)} ms`, one.pop]),
    ...byName(missing).map((one) =>
      absent.includes(one) ? [one.name, 'missing', one.code, one.pop] : [one.name, 'sent', '', one.pop],
    ),
    ...byName(drained).map((one) => [one.name, 'drained', '', one.pop]),
  ];
  const end =
    missing.length === 0
      ? `all PoPs have acknowledged${drained.length > 0 ? ', except drained ones' : ''}`
      : absent.length === 0
        ? 'sent to all PoPs; --wait waits until they have acknowledged'
        : complete
          ? 'all reachable PoPs have acknowledged'
          : 'some PoPs have not acknowledged yet';
  const warnings = missing
    .filter(({ code }) => code === 'PEER_INCOMPATIBLE')
    .map(
      ({ name }) =>
        `${printable(name)} runs a release that cannot receive this: upgrade or stop the older PoP`,
    );
  return [table(['PoP', 'state', '', 'peer id'], rows), ...warnings, end].join('\n');
}
