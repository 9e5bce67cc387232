import type { SeededDraws } from '../../world/random.ts';
import type { Headers, Resource, Response } from '../history.ts';
import { status } from '../responses.ts';
import type { Visitor } from '../traffic.ts';

/** Lifetimes that are short enough for refreshes within a run, and one that outlasts it. */
export const lifetime = (draws: SeededDraws): string => `max-age=${draws.pick([3, 6, 600])}`;
export const unstorable = (draws: SeededDraws): string =>
  draws.pick(['no-store', 'private', 'private, max-age=60']);
export const session = ({ name }: Visitor): Headers => ({ cookie: `session=${name}` });
export const analytics = ({ name }: Visitor): Headers => ({ cookie: `_ga=${name}` });
export const noLifetime = (draws: SeededDraws): string =>
  draws.pick(['', 'no-cache', 'public, max-age=0', 'max-age=0, must-revalidate, stale-if-error=60']);

type Group = (address: string) => boolean;

/** Draws a group of clients: all those of the first PoP, or every second one at each PoP. */
export function drawGroup(draws: SeededDraws): Group {
  const pattern = draws.pick([/^10\.0\./, /^10\.0\./, /^10\.\d+\.\d*[02468]\./]);
  return (address) => pattern.test(address);
}

/** Opens a response only to a group, and to the PoPs themselves, which are in the origin's local network. */
export const allowList =
  (isAllowed: Group) =>
  (response: Response): Resource['respond'] =>
  ({ headers: { 'x-forwarded-for': address } }) =>
    address === undefined || isAllowed(address) ? response : status(403, '');

export const times = <T>(length: number, make: (at: number) => T): T[] =>
  Array.from({ length }, (_, at) => make(at));
/** Returns a response that shows what the application has understood. */
export const echo = (control: string, ...understood: readonly unknown[]): Response =>
  status(200, control, JSON.stringify(understood));

export async function browse(
  visitor: Visitor,
  resources: readonly Resource[],
  headers: Headers = {},
): Promise<void> {
  for (const resource of resources) {
    await visitor.send(resource, { headers });
    await visitor.wait(400);
  }
}
