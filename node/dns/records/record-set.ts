/** The records of one name and type (an RRset), ready to be copied into a response. */
export interface RecordSet {
  /** Unique number of this set, used as a cache key. */
  readonly number: number;
  readonly type: number;
  readonly ttl: number;
  readonly rdata: readonly Uint8Array[];
  /** All records in wire form. Their owner name is a pointer to the question. */
  readonly wire: Uint8Array;
}

/** Compression pointer to the name in the question (RFC 1035 §4.1.4). */
const QUESTION_POINTER = [0xc0, 0x0c];

let numbers = 0;

export function recordSet(type: number, ttl: number, rdata: readonly Uint8Array[]): RecordSet {
  const parts = rdata.map((data) => {
    const head = Buffer.alloc(12);
    head.set(QUESTION_POINTER);
    head.writeUInt16BE(type, 2);
    head.writeUInt16BE(1, 4);
    head.writeUInt32BE(ttl, 6);
    head.writeUInt16BE(data.length, 10);
    return Buffer.concat([head, data]);
  });
  numbers += 1;
  return { number: numbers, type, ttl, rdata, wire: Buffer.concat(parts) };
}
