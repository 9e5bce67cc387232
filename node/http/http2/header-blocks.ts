import { contentOf, ERROR, ensure, FLAG, type Frame, TYPE } from './frames.ts';

/** Maximum size of a compressed header block, bytes, and the maximum number of its frames. */
const BYTES_MAX = 64 * 1024;
const FRAMES_MAX = 32;

/** Joins HEADERS with the CONTINUATION frames that follow it (RFC 9113 §4.3). */
export class HeaderBlocks {
  #partial: Frame | undefined;
  #frames = 0;

  get isIncomplete(): boolean {
    return this.#partial !== undefined;
  }

  /**
   * Returns a complete block as one HEADERS frame with no flag but END_STREAM, `undefined` for its earlier parts, and
   * other frames unchanged.
   */
  join(frame: Frame): Frame | undefined {
    const partial = this.#partial;
    const { type, flags, id } = frame;
    if (!partial) {
      ensure(type !== TYPE.continuation, ERROR.protocol, 'CONTINUATION follows no HEADERS');
      if (type !== TYPE.headers) return frame;
      this.#frames = 1;
      return this.#completed({ type, flags: flags & FLAG.endStream, id, payload: contentOf(frame) }, flags);
    }
    ensure(type === TYPE.continuation && id === partial.id, ERROR.protocol, 'a header block is interrupted');
    const payload = Buffer.concat([partial.payload, frame.payload]);
    ensure(
      ++this.#frames <= FRAMES_MAX && payload.length <= BYTES_MAX,
      ERROR.enhanceYourCalm,
      'the header block is too long',
    );
    return this.#completed({ ...partial, payload }, flags);
  }

  #completed(block: Frame, lastFlags: number): Frame | undefined {
    this.#partial =
      lastFlags & FLAG.endHeaders ? undefined : { ...block, payload: Buffer.from(block.payload) };
    return this.#partial ? undefined : block;
  }
}
