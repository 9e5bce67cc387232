import { PresageError } from '../../../protocol/core/errors.ts';

/** Returns the parameters of a query. Throws `RPC_PARAMS` if one has two values, of which a request would obey only one. */
export function parametersOf(query: URLSearchParams): Record<string, string> {
  for (const [name, value] of query)
    if (value !== query.get(name))
      throw new PresageError('RPC_PARAMS', `${name}: it takes one value; send a request for each`);
  return Object.fromEntries(query);
}
