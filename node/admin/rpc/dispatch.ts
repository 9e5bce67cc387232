import * as v from 'valibot';
import { coded, ERRORS, type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import { ambiguityOf } from '../../config/ambiguous.ts';
import { nearest } from '../../config/spelling.ts';
import type { CallContext, RpcMethod } from './methods/method.ts';
import { jsonSchema } from './openrpc.ts';
import { jsonFor } from './read-only.ts';

/** Maximum number of calls in a batch. They run one after the other, to limit the load. */
export const BATCH_MAX = 64;

/** Codes of JSON-RPC 2.0, section 5.1. Errors of Presage have the code `APPLICATION` and a `data.code`. */
const PARSE = -32_700;
const INVALID_REQUEST = -32_600;
const UNKNOWN_METHOD = -32_601;
const INVALID_PARAMS = -32_602;
const INTERNAL = -32_603;
const APPLICATION = -32_000;

const JSON_RPC_CODES: Partial<Record<ErrorCode, number>> = {
  RPC_METHOD: UNKNOWN_METHOD,
  RPC_PARAMS: INVALID_PARAMS,
  INTERNAL,
};

type Id = string | number | null;
type Reply = { jsonrpc: '2.0'; id: Id } & ({ result: unknown } | { error: ErrorObject });
interface ErrorObject {
  readonly code: number;
  readonly message: string;
  readonly data: { readonly code: ErrorCode; readonly remedy: string } & Record<string, unknown>;
}

const requestSchema = v.object({
  jsonrpc: v.literal('2.0'),
  method: v.pipe(v.string(), v.maxLength(100)),
  params: v.optional(v.union([v.array(v.unknown()), v.record(v.string(), v.unknown())])),
  id: v.optional(v.nullable(v.union([v.pipe(v.string(), v.maxLength(200)), v.number()]))),
});

export interface Dispatcher {
  /** Returns the response to a request body; undefined if it contains only notifications. Never throws. */
  answer(body: string, context: CallContext): Promise<string | undefined>;
}

/** Creates a dispatcher of JSON-RPC 2.0 requests. `failed` receives every error, to log and count it. */
export function createDispatcher(
  methods: readonly RpcMethod[],
  failed: (method: string, error: PresageError) => void,
): Dispatcher {
  const table = new Map(methods.map((method) => [method.name, method]));

  const call = async (name: string, params: unknown, context: CallContext): Promise<unknown> => {
    const method = table.get(name);
    if (!method) {
      const guess = nearest(name, [...table.keys()]);
      throw new PresageError(
        'RPC_METHOD',
        `unknown method ${name}${guess === undefined ? '' : `; did you mean ${guess}?`}`,
      );
    }
    if (context.isReadOnly && method.rights !== 'read')
      throw new PresageError('RPC_READ_ONLY', `this token only reads, and may not call ${name}`);
    if (context.isRemote && method.rights === 'local')
      throw new PresageError('OPERATOR_REFUSED', `${name} works with files of the PoP`, {
        remedy: 'Run it on that machine.',
      });
    return (await method.call(byName(method, params ?? {}), context)) ?? null;
  };

  const reply = async (request: unknown, context: CallContext): Promise<Reply | undefined> => {
    const parsed = v.safeParse(requestSchema, request, { abortEarly: true });
    if (!parsed.success) {
      return failure(null, INVALID_REQUEST, new PresageError('RPC_PARAMS', 'not a JSON-RPC 2.0 request'));
    }
    const { id, method, params } = parsed.output;
    try {
      const result = await call(method, params, context);
      return id === undefined ? undefined : { jsonrpc: '2.0', id, result };
    } catch (thrown) {
      const error = coded(thrown);
      failed(table.has(method) ? method : 'unknown', error);
      return id === undefined ? undefined : failure(id, JSON_RPC_CODES[error.code] ?? APPLICATION, error);
    }
  };

  return {
    async answer(body, context) {
      let request: unknown;
      let ambiguous: string | undefined;
      try {
        request = JSON.parse(body);
        ambiguous = ambiguousCount(body);
      } catch (error) {
        const reason = new PresageError('RPC_PARAMS', 'the request is not JSON', {}, error);
        failed('unknown', reason);
        return JSON.stringify(failure(null, PARSE, reason));
      }
      if (ambiguous) {
        const reason = new PresageError('RPC_PARAMS', ambiguous);
        failed('unknown', reason);
        const id = v.is(requestSchema, request) ? request.id : null;
        return JSON.stringify(failure(id ?? null, INVALID_PARAMS, reason));
      }
      if (!Array.isArray(request)) {
        const single = await reply(request, context);
        return single && stringify(single, context);
      }
      if (request.length === 0 || request.length > BATCH_MAX) {
        const reason = new PresageError('RPC_PARAMS', `expected 1 to ${BATCH_MAX} calls in a batch`);
        return JSON.stringify(failure(null, INVALID_REQUEST, reason));
      }
      const replies: string[] = [];
      for (const one of request) {
        if (context.signal.aborted) break;
        const single = await reply(one, context);
        if (single) replies.push(stringify(single, context));
      }
      return replies.length === 0 ? undefined : `[${replies.join(',')}]`;
    },
  };
}

/** Describes a count such as 10.000, which would pass for 10. `strength` is the only parameter that may have a fraction. */
function ambiguousCount(body: string): string | undefined {
  let found: string | undefined;
  if (!/\d\.000\b/.test(body)) return undefined;
  JSON.parse(body, (key, value, { source = '' }: { source?: string } = {}) => {
    const ambiguity = Number.isInteger(value) && key !== 'strength' && ambiguityOf(source);
    if (ambiguity) found ??= `${key}: ${source}: ${ambiguity.replaceAll('"', '')}`;
    return value;
  });
  return found;
}

function stringify(reply: Reply, { isReadOnly }: CallContext): string {
  try {
    return jsonFor(reply, isReadOnly);
  } catch (error) {
    return JSON.stringify(failure(reply.id, INTERNAL, coded(error)));
  }
}

function failure(id: Id, code: number, error: PresageError): Reply {
  // Messages of internal errors could reveal details. They are logged only.
  const message = error.code === 'INTERNAL' ? ERRORS.INTERNAL[0] : error.message;
  return {
    jsonrpc: '2.0',
    id,
    error: { code, message, data: { ...error.data, code: error.code, remedy: error.remedy } },
  };
}

/** Converts parameters by position to parameters by name, in the order of the schema. */
function byName(method: RpcMethod, params: unknown): unknown {
  if (!Array.isArray(params)) return params;
  const names = Object.keys(jsonSchema(method.params).properties ?? {});
  if (params.length > names.length) {
    throw new PresageError('RPC_PARAMS', `${method.name}: expected at most ${names.length} parameters`);
  }
  return Object.fromEntries(params.map((value, index) => [names[index], value]));
}
