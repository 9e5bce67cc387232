import type { Page } from './plot.ts';

/** Returns a function that finds the items with a key, in a list that only grows. It reads each item once. */
export function grouped<Item, Key>(keyOf: (item: Item) => Key) {
  const known = new WeakMap<readonly Item[], { count: number; readonly groups: Map<Key, Item[]> }>();
  return <One extends Item>(list: readonly One[], key: Key): readonly One[] => {
    const state = known.get(list) ?? { count: 0, groups: new Map<Key, Item[]>() };
    known.set(list, state);
    for (const item of list.slice(state.count)) {
      const group = state.groups.get(keyOf(item)) ?? [];
      state.groups.set(keyOf(item), group);
      group.push(item);
    }
    state.count = list.length;
    return (state.groups.get(key) ?? []) as One[];
  };
}

/** Returns the steps, arrivals or exchanges of one page. */
export const ofPage = grouped(({ page }: { readonly page?: Page | undefined }) => page);
