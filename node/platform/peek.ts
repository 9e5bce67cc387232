/** Reads the start of a stream until `isEnough` or its end. Returns these bytes, and the whole stream. */
export async function peek(
  pieces: AsyncIterable<Uint8Array>,
  isEnough: (head: Buffer, newFrom: number) => boolean,
): Promise<{ head: Buffer; whole: AsyncGenerator<Uint8Array> }> {
  const iterator = pieces[Symbol.asyncIterator]();
  let room = Buffer.alloc(0);
  let head = room;
  for (let next = await iterator.next(); !next.done; next = await iterator.next()) {
    const from = head.length;
    const length = from + next.value.length;
    // Doubling keeps the work linear if the pieces are tiny.
    if (length > room.length) room = Buffer.concat([head], Math.max(length, 2 * from));
    room.set(next.value, from);
    head = room.subarray(0, length);
    if (isEnough(head, from)) break;
  }
  const whole = (async function* () {
    try {
      // Also if it is empty, so that a reader which checks its first piece can refuse an empty stream.
      yield head;
      for (let next = await iterator.next(); !next.done; next = await iterator.next()) yield next.value;
    } finally {
      await iterator.return?.();
    }
  })();
  return { head, whole };
}
