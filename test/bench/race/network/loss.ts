/** Offsets of the IP and TCP headers. A virtio header precedes each packet, which may hold many TCP segments. */
export const IP_AT = 10;
export const TCP_AT = IP_AT + 20;
const FIN = 0x01;

/** Loses each segment of a packet with a chance, and returns the runs between the lost ones as packets. */
export function survivors(packet: Buffer, chance: number): Buffer[] {
  const payloadAt = TCP_AT + 4 * (packet.readUInt8(TCP_AT + 12) >> 4);
  const size = packet.length - payloadAt;
  const segmentBytes = packet.readUInt16LE(4);
  if (segmentBytes === 0 || size <= segmentBytes) return Math.random() < chance ? [] : [packet];

  function partOf(from: number, to: number): Buffer {
    const part = Buffer.concat([
      packet.subarray(0, payloadAt),
      packet.subarray(payloadAt + from, payloadAt + to),
    ]);
    // The virtio header of a single segment must not ask for segmentation.
    if (to - from <= segmentBytes) part.fill(0, 1, 6);
    else part.writeUInt16LE(payloadAt - IP_AT, 2);
    if (to < size) part.writeUInt8(part.readUInt8(TCP_AT + 13) & ~FIN, TCP_AT + 13);
    part.writeUInt32BE((packet.readUInt32BE(TCP_AT + 4) + from) >>> 0, TCP_AT + 4);
    part.writeUInt16BE(part.length - IP_AT, IP_AT + 2);
    let checksum = -part.readUInt16BE(IP_AT + 10);
    for (let word = IP_AT; word < TCP_AT; word += 2) checksum += part.readUInt16BE(word);
    part.writeUInt16BE(0xffff - (checksum % 0xffff || 0xffff), IP_AT + 10);
    return part;
  }

  const parts: Buffer[] = [];
  let from = 0;
  for (let at = 0; at < size; at += segmentBytes) {
    if (Math.random() >= chance) continue;
    if (from < at) parts.push(partOf(from, at));
    from = at + segmentBytes;
  }
  return from < size ? [...parts, partOf(from, size)] : parts;
}
