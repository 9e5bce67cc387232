import type { SeededDraws } from '../../world/random.ts';
import type { Headers, Resource, Response } from '../history.ts';
import { status } from '../responses.ts';
import type { Visitor } from '../traffic.ts';

/** Lifetimes that are short enough for refreshes within a run, and one that outlasts it. */
export const lifetime = (draws: SeededDraws): string => `max-age=${draws.pick([3, 6, 600])}`;
export const unstorable = (draws: SeededDraws): string =>
  draws.pick(['no-store', 'private', 'private, max-age=60']);
export const session = ({ name }: Visitor): Headers => ({ cookie: `session=${name}` });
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
