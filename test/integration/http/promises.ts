import { promiseHooks } from 'node:v8';

/** Returns the stacks on which the edge or the store has created a promise. */
export async function promisesDuring(work: () => Promise<unknown>): Promise<string[]> {
  const stacks: string[] = [];
  const stop = promiseHooks.onInit(() => void stacks.push(new Error().stack ?? ''));
  await work().finally(() => stop());
  return stacks.filter((stack) => /\/(node\/http|node\/storage|actors\/storage)\//.test(stack));
}
