import { ResponseParser } from '../../../node/http/origins/http1/response-parser.ts';
import { refusalIn } from '../../../node/http/origins/s3-errors.ts';
import { FIELD_VALUE } from '../../../protocol/core/wire/http-metadata.ts';
import { bytesOf, mustHold, type Target } from '../target.ts';

/** Returns what the parser finds if it gets `step` bytes at a time. */
function partsOf(input: Uint8Array, step: number): string {
  let parts = '';
  const parser = new ResponseParser(false, {
    head({ status, fields }) {
      mustHold(
        fields.every((text) => FIELD_VALUE.test(text)),
        'a field has a control character',
      );
      parts += JSON.stringify([status, fields]);
    },
    data(piece) {
      parts += piece.toString('latin1');
    },
    end(trailers) {
      parts += JSON.stringify(trailers);
    },
  });
  for (let at = 0; at < input.length; at += step) parser.push(Buffer.from(input.subarray(at, at + step)));
  parser.close();
  return parts;
}

export const originTargets: readonly Target[] = [
  {
    name: 'origin-response',
    share: 2,
    shape: 'text',
    seeds: [
      'HTTP/1.1 200 OK\r\nContent-Length: 2\r\nKeep-Alive: timeout=5\r\n\r\nok',
      'HTTP/1.1 103 Hints\r\nLink: </a>\r\n\r\nHTTP/1.0 404 No\nA : b\n c\n\nrest',
      'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;a=b\r\nok\r\n0\r\nA: b\r\n\r\n',
    ].map(bytesOf),
    words: [
      '\r\n',
      '\n',
      '\r',
      'Content-Length: ',
      'Transfer-Encoding: chunked',
      'Connection: close',
      '0\r\n',
    ],
    run(input) {
      const parts = partsOf(input, input.length);
      mustHold(parts === partsOf(input, 3), 'the result depends on how the bytes are split');
      return parts.length;
    },
  },
  {
    name: 'bucket-error',
    shape: 'text',
    seeds: [
      '<Error><Code>ExpiredToken</Code></Error>',
      '<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region></Error>',
    ].map(bytesOf),
    words: ['<Code>', '</Code>', '<Region>', "expecting '"],
    run(input) {
      const refusal = refusalIn({ status: 400, headers: [] }, Buffer.from(input).toString(), 'us-east-1');
      mustHold(/^[\w -]{0,64}$/.test(refusal?.reason ?? ''), 'the reason quotes the document');
      return refusal;
    },
  },
];
