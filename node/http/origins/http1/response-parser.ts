import { FIELDS_BYTES_MAX } from '../../../../protocol/core/wire/http-metadata.ts';
import { bodiless } from '../../messages/messages.ts';
import { malformed, type ParsedResponseHead, parseHead, parseTrailers } from './response-head.ts';

/** Maximum size of a head, bytes: its names and values, and room for the status line and the separators. */
const TEXT_MAX = FIELDS_BYTES_MAX + 4_096;
const LF = 0x0a;
const CR = 0x0d;
/** A bare LF may end the line, except after a quote, where it could be part of a string. */
const CHUNK_SIZE = /^0*([\da-f]{1,13})[ \t]*(?:;[\t\x20-\x7e\x80-\xff]*\r|;[\t !#-~]*|\r?)\n$/i;

/** Receives the parts of one response, in this order. */
export interface ResponseSink {
  /** Called for each interim head, and then for the final one. */
  head(head: ParsedResponseHead): void;
  /** The piece is a view of the parser's input. */
  data(piece: Buffer): void;
  /** `trailers` are `[name, value, …]`. */
  end(trailers: readonly string[]): void;
}

type Expected = 'head' | 'body' | 'chunk-size' | 'chunk' | 'chunk-end' | 'trailers' | 'nothing';

/** Parses the response to one request, however its bytes are split (RFC 9112). It refuses any ambiguous framing. */
export class ResponseParser {
  /** Whether the start of a status line has arrived. */
  hasBegun = false;
  readonly #isForHead: boolean;
  readonly #sink: ResponseSink;
  readonly #offered: readonly string[];
  #expected: Expected = 'head';
  /** The part of a head, of the trailers or of a chunk's line that has arrived. */
  #text = '';
  /** Length of the unfinished line at the end of `#text`, and whether its last byte is CR. */
  #lineLength = 0;
  #endsInCr = false;
  /** Remaining bytes of the body or chunk. Infinite if the end of the connection delimits the body. */
  #left = 0;
  /** Whether the size of the current chunk ended in CRLF, and whether its data so far ends in CR. */
  #sizeHadCr = false;
  #dataEndsInCr = false;
  /** Length of the interim responses and empty lines before the final head. No client's pace slows them down. */
  #earlyBytes = 0;

  /** @param offered protocols to which the origin may switch, which ends the response */
  constructor(isForHead: boolean, sink: ResponseSink, offered: readonly string[] = []) {
    this.#offered = offered;
    this.#isForHead = isForHead;
    this.#sink = sink;
  }

  /** Returns the number of bytes that belong to the response. Throws `ORIGIN_PROTOCOL`. */
  push(bytes: Buffer): number {
    let at = 0;
    while (at < bytes.length && this.#expected !== 'nothing') {
      const isData = this.#expected === 'body' || this.#expected === 'chunk';
      at = isData ? this.#readData(bytes, at) : this.#readText(bytes, at);
    }
    return at;
  }

  /** Whether a body is arriving that only the end of the connection delimits. */
  get endsWithConnection(): boolean {
    return this.#expected === 'body' && this.#left === Number.POSITIVE_INFINITY;
  }

  /** Reports the orderly end of the connection. Returns whether the response is complete. */
  close(): boolean {
    if (this.endsWithConnection) this.#end([]);
    return this.#expected === 'nothing';
  }

  #readData(bytes: Buffer, from: number): number {
    const to = Math.min(bytes.length, from + this.#left);
    this.#left -= to - from;
    this.#dataEndsInCr = bytes[to - 1] === CR;
    this.#sink.data(bytes.subarray(from, to));
    if (this.#left > 0) return to;
    if (this.#expected === 'chunk') this.#expected = 'chunk-end';
    else this.#end([]);
    return to;
  }

  #readText(bytes: Buffer, from: number): number {
    const to = this.#endOfText(bytes, from);
    const text = this.#text + bytes.toString('latin1', from, to);
    this.hasBegun ||= text.trimStart().startsWith('HTTP/');
    if (text.length > TEXT_MAX)
      throw malformed('the header section is too large', 'http_response_header_section_size');
    this.#text = to === undefined ? text : '';
    if (to !== undefined) this.#take(text);
    // Fail as soon as the start is not HTTP, because another protocol may never send an empty line.
    else if (this.#expected === 'head' && !/^(?:\r?\n)*(?:\r|H(?:TT?)?|HTTP)?$|^\s*HTTP\//.test(text))
      throw malformed('the response is not HTTP');
    return to ?? bytes.length;
  }

  /** Returns the offset after the line, or after the empty line that ends a section, if that has arrived. */
  #endOfText(bytes: Buffer, from: number): number | undefined {
    const isSection = this.#expected === 'head' || this.#expected === 'trailers';
    for (let at = from; at < bytes.length; at++) {
      const byte = bytes[at];
      const isEmpty = this.#lineLength === (this.#endsInCr ? 1 : 0);
      this.#endsInCr = byte === CR;
      this.#lineLength = byte === LF ? 0 : this.#lineLength + 1;
      if (byte === LF && (isEmpty || !isSection)) return at + 1;
    }
    return undefined;
  }

  #take(text: string): void {
    if (this.#expected === 'chunk-size') this.#beginChunk(text);
    else if (this.#expected === 'chunk-end') {
      // Refuse a bare LF after data that ends in CR: a chunk size that is one too large would look like that.
      const mayEndInLf = !(this.#sizeHadCr && this.#dataEndsInCr);
      if (text !== '\r\n' && !(text === '\n' && mayEndInLf))
        throw malformed('a chunk is longer than its size');
      this.#expected = 'chunk-size';
    } else {
      const lines = text.slice(0, text.endsWith('\r\n') ? -2 : -1);
      if (this.#expected === 'trailers') this.#end(parseTrailers(lines));
      // Skip an empty line before a head, because some servers send one after a body.
      else if (lines !== '') this.#beginBody(parseHead(lines));
      if (this.#expected === 'head') this.#earlyBytes += text.length;
      if (this.#earlyBytes > TEXT_MAX)
        throw malformed('too much comes before the response', 'http_response_header_section_size');
    }
  }

  #beginBody(head: ParsedResponseHead): void {
    const { status, length = Number.POSITIVE_INFINITY, isChunked, protocol } = head;
    if (protocol !== undefined && !this.#offered.some((one) => one.toLowerCase() === protocol.toLowerCase()))
      throw malformed('the origin switched to a protocol that was not offered');
    this.#sink.head(head);
    if (status < 200 && protocol === undefined) return;
    if (this.#isForHead || bodiless(status) || length === 0) this.#end([]);
    else {
      this.#expected = isChunked ? 'chunk-size' : 'body';
      this.#left = length;
    }
  }

  #beginChunk(line: string): void {
    const size = CHUNK_SIZE.exec(line)?.[1];
    if (size === undefined) throw malformed('invalid chunk size');
    this.#left = Number.parseInt(size, 16);
    this.#sizeHadCr = line.endsWith('\r\n');
    this.#expected = this.#left > 0 ? 'chunk' : 'trailers';
  }

  #end(trailers: readonly string[]): void {
    this.#expected = 'nothing';
    this.#sink.end(trailers);
  }
}
