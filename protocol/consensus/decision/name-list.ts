import { byBytes } from '../../core/math/integers.ts';

/** Names that a message lists once, in byte order, and otherwise refers to by index. */
export class NameList<T extends string> {
  readonly names: readonly T[];
  readonly #indices: ReadonlyMap<T, number>;

  constructor(names: Iterable<T>) {
    this.names = [...new Set(names)].sort(byBytes);
    this.#indices = new Map(this.names.map((name, index) => [name, index]));
  }

  /** The index of a name, which must be in the list. */
  indexOf(name: T): number {
    return this.#indices.get(name)!;
  }
}
