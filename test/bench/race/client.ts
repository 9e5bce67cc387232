import { Pool } from 'undici';
import { bodyOf, clientAddress, type File, HOST, type Request, versionOf } from './loads/load.ts';

const TIMEOUT_MS = 30_000;

type Headers = Record<string, string | string[] | undefined>;

export interface Download {
  /** Time to the last byte, or to `Request.startBytes`. */
  readonly ms: number;
  /** Cache-Status of Presage, or the cache statuses of nginx: that of the shield, then that of the PoP. */
  readonly status: string;
  readonly error?: string;
}

/** The clients of one server. They keep their connections open, because the last mile is not measured. */
export class Clients {
  readonly #pool: Pool;

  constructor(address: string, port: number, timeoutMs = TIMEOUT_MS) {
    this.#pool = new Pool(`http://${address}:${port}`, {
      headersTimeout: timeoutMs,
      bodyTimeout: timeoutMs,
      keepAliveTimeout: timeoutMs,
    });
  }

  /** Returns the path of the newest segment in a playlist. */
  async newestIn({ pop, client, path }: Request): Promise<string | undefined> {
    const headers = { host: HOST, 'x-forwarded-for': clientAddress(pop, client) };
    const { statusCode, body } = await this.#pool.request({ method: 'GET', path, headers });
    if (statusCode !== 200) throw new Error(`the playlist has status ${statusCode}`);
    return (await body.text()).trimEnd().split('\n').at(-1);
  }

  /** Requests a file, and checks every byte. Never rejects. */
  download({ pop, client, path, startBytes, leavesAt, cookie }: Request, file: File): Promise<Download> {
    const headers = {
      host: HOST,
      'x-forwarded-for': clientAddress(pop, client),
      ...(startBytes && { range: 'bytes=0-' }),
      ...(cookie && { cookie }),
    };
    // A response may be one lifetime old at a shield, and stay for another at the PoP.
    const oldest = versionOf(path, file, Date.now()) - 2;
    const began = performance.now();
    let startedAt: number | undefined;
    let status = '';
    let rest: Buffer = Buffer.alloc(0);
    return new Promise((resolve) => {
      const finish = (error?: string) =>
        resolve({
          ms: (startedAt ?? performance.now()) - began,
          status,
          ...(error !== undefined && { error }),
        });
      this.#pool.dispatch(
        { method: 'GET', path, headers },
        {
          onRequestStart: () => undefined,
          onResponseStart(controller, code, fields: Headers) {
            if (code < 200) return;
            status = String(fields['cache-status'] ?? fields['x-cache']);
            const version = Number(/-(\d+)"$/.exec(String(fields.etag))?.[1]);
            if (code === (startBytes ? 206 : 200) && version >= oldest) rest = bodyOf(path, file, version);
            else controller.abort(new Error(`status ${code}, ETag ${fields.etag}`));
          },
          onResponseData(controller, chunk) {
            if (!chunk.equals(rest.subarray(0, chunk.length))) controller.abort(new Error('wrong bytes'));
            rest = rest.subarray(chunk.length);
            if (startBytes && file.size - rest.length >= startBytes) startedAt ??= performance.now();
            if (!leavesAt || file.size - rest.length < leavesAt) return;
            finish();
            controller.abort(new Error('left'));
          },
          onResponseEnd: () => finish(rest.length > 0 ? 'short body' : undefined),
          onResponseError: (_, error) => finish(error.message),
        },
      );
    });
  }
}
