/** A binary trie of networks in flat arrays, so that lookups do not allocate memory. */
export class Trie {
  #children = new Int32Array(2 * 8);
  #values = new Int32Array(8).fill(-1);
  #nodes = 1;

  add(bytes: ArrayLike<number>, length: number, value: number): void {
    let node = 0;
    for (let depth = 0; depth < length; depth += 1) {
      const slot = node * 2 + bitAt(bytes, depth);
      // `#grow` may replace `#children`, so it must run before the assignment below evaluates its target.
      node = this.#children[slot] || this.#grow();
      this.#children[slot] = node;
    }
    this.#values[node] = value;
  }

  #grow(): number {
    if (this.#nodes === this.#values.length) {
      const children = new Int32Array(this.#children.length * 2);
      children.set(this.#children);
      const values = new Int32Array(this.#values.length * 2).fill(-1);
      values.set(this.#values);
      this.#children = children;
      this.#values = values;
    }
    this.#nodes += 1;
    return this.#nodes - 1;
  }

  /**
   * Returns value × 256 + depth: the value of the longest match, −1 for none, and the depth at which the search ended.
   */
  find(bytes: ArrayLike<number>): number {
    let node = 0;
    let value = intAt(this.#values, 0);
    const bits = bytes.length * 8;
    let depth = 0;
    for (; depth < bits; depth += 1) {
      const left = intAt(this.#children, node * 2);
      const right = intAt(this.#children, node * 2 + 1);
      if (left === 0 && right === 0) break;
      node = bitAt(bytes, depth) === 0 ? left : right;
      if (node === 0) {
        depth += 1;
        break;
      }
      if (this.#values[node] !== -1) value = intAt(this.#values, node);
    }
    return value * 256 + depth;
  }
}

const intAt = (values: Int32Array, index: number) => values[index]!;
const bitAt = (bytes: ArrayLike<number>, bit: number) => ((bytes[bit >> 3] ?? 0) >> (7 - (bit & 7))) & 1;
