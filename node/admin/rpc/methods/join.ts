import * as v from 'valibot';
import { TOKEN_LENGTH_MAX } from '../../../../protocol/cluster/joining/approved-token.ts';
import { text } from '../results/fields.ts';
import { method } from './method.ts';

export const joinCluster = method({
  summary: 'Restart a standalone PoP as the first member of a cluster',
  rights: 'local',
  params: v.strictObject({
    token: text('Token from `presage keys recover`, for the export of this PoP', TOKEN_LENGTH_MAX),
  }),
  result: v.object({ cluster: text('Name of the cluster') }),
  run: async ({ token }, daemon: { becomeMember(token: string): Promise<string> }) => ({
    cluster: await daemon.becomeMember(token),
  }),
});
