import { Pool } from 'undici';
import { bodyOf, clientAddress, type File, HOST, type Request, versionOf } from './loads/load.ts';

const TIMEOUT_MS = 30_000;

type Headers = Record<string, string | string[] | undefined>;

export interface Download {
  /** Time to the last byte. */
  readonly ms: number;
  /** Cache-Status of Presage, or the cache statuses of nginx: that of the shield, then that of the PoP. */
  readonly status: string;
  readonly error?: string;
}

/** The clients of one server. They keep their connections open, because the last mile is not measured. */
export class Clients {
  readonly #pool: Pool;

  constructor(address: string, port: number) {
    this.#pool = new Pool(`http://${address}:${port}`, {
      headersTimeout: TIMEOUT_MS,
      bodyTimeout: TIMEOUT_MS,
      keepAliveTimeout: TIMEOUT_MS,
    });
  }

  /** Requests a file, and checks every byte. Never rejects. */
  download({ pop, client, path }: Request, file: File): Promise<Download> {
    const headers = { host: HOST, 'x-forwarded-for': clientAddress(pop, client) };
    // A response may be one lifetime old at a shield, and stay for another at the PoP.
    const oldest = versionOf(path, file, Date.now()) - 2;
    const began = performance.now();
    let status = '';
    let rest: Buffer = Buffer.alloc(0);
    return new Promise((resolve) => {
      const finish = (error?: string) =>
        resolve({ ms: performance.now() - began, status, ...(error !== undefined && { error }) });
      this.#pool.dispatch(
        { method: 'GET', path, headers },
        {
          onRequestStart: () => undefined,
          onResponseStart(controller, code, fields: Headers) {
            if (code < 200) return;
            status = String(fields['cache-status'] ?? fields['x-cache']);
            const version = Number(/-(\d+)"$/.exec(String(fields.etag))?.[1]);
            if (code === 200 && version >= oldest) rest = bodyOf(path, file, version);
            else controller.abort(new Error(`status ${code}, ETag ${fields.etag}`));
          },
          onResponseData(controller, chunk) {
            if (!chunk.equals(rest.subarray(0, chunk.length))) controller.abort(new Error('wrong bytes'));
            rest = rest.subarray(chunk.length);
          },
          onResponseEnd: () => finish(rest.length > 0 ? 'short body' : undefined),
          onResponseError: (_, error) => finish(error.message),
        },
      );
    });
  }
}
