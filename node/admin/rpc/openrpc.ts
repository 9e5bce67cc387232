import { toJsonSchema } from '@valibot/to-json-schema';
import type { GenericSchema } from 'valibot';
import { ERRORS } from '../../../protocol/core/errors.ts';
import type { RpcMethod } from './methods/method.ts';

/** The keywords that the command line and the reference read. */
export interface JsonSchema {
  type?: string | undefined;
  description?: string | undefined;
  default?: unknown | undefined;
  enum?: readonly string[] | undefined;
  const?: unknown | undefined;
  anyOf?: readonly JsonSchema[] | undefined;
  properties?: Readonly<Record<string, JsonSchema>> | undefined;
  required?: readonly string[] | undefined;
  additionalProperties?: boolean | JsonSchema | undefined;
  items?: JsonSchema | undefined;
  minimum?: number | undefined;
  maximum?: number | undefined;
}

/** Converts a valibot schema of the RPC methods to JSON Schema, draft 7, as OpenRPC requires. */
export function jsonSchema(schema: GenericSchema): JsonSchema {
  const { $schema: _, ...converted } = toJsonSchema(schema, {
    // JSON Schema cannot express checks and transformations.
    errorMode: 'ignore',
    // Readers look for the description of a nullable field on the field itself.
    overrideSchema({ valibotSchema, jsonSchema: field }) {
      if (valibotSchema.type !== 'nullable') return undefined;
      const [{ description, ...value }] = field.anyOf as [JsonSchema];
      return { ...field, anyOf: [value as object, { type: 'null' }], ...(description && { description }) };
    },
  });
  return converted as JsonSchema;
}

/** Creates the OpenRPC 1.3 document of the methods. */
export function openRpc(methods: readonly RpcMethod[], version: string): Record<string, unknown> {
  return {
    openrpc: '1.3.2',
    info: {
      title: 'Presage',
      version,
      description: 'Local RPC of a Presage PoP: HTTP POST /rpc, JSON-RPC 2.0.',
    },
    methods: methods.map((method) => {
      const { properties = {}, required = [] } = jsonSchema(method.params);
      return {
        name: method.name,
        summary: method.summary,
        paramStructure: 'either',
        params: Object.entries(properties).map(([name, schema]) => ({
          name,
          required: required.includes(name),
          ...(schema.description !== undefined && { description: schema.description }),
          schema,
        })),
        result: { name: `${method.name} result`, schema: jsonSchema(method.result) },
      };
    }),
    components: {
      errors: Object.fromEntries(
        Object.entries(ERRORS).map(([code, [meaning, remedy]]) => [
          code,
          { code: -32_000, message: meaning, data: { code, remedy } },
        ]),
      ),
    },
  };
}
