import type { ForecastExplanation, ForecasterStatus } from '../../../../actors/forecasts/forecaster.ts';
import type { ReplicatorStatus } from '../../../../actors/replication/replicator.ts';
import type { Actors } from '../../../../actors/supervision/actors.ts';
import type { Key16 } from '../../../../protocol/core/ids.ts';
import { ASK_MS } from './method.ts';

export const forecasterStatus = ({ forecaster }: Pick<Actors, 'forecaster'>, timeoutMs = ASK_MS) =>
  forecaster.ask<ForecasterStatus>((reply) => ({ type: 'status', reply }), timeoutMs);

export const explainForecast = ({ forecaster }: Pick<Actors, 'forecaster'>, key16: Key16) =>
  forecaster.ask<ForecastExplanation>((reply) => ({ type: 'explain', key16, reply }), ASK_MS);

/** With `key16`, the status has the result of the last replication of that resource. */
export const replicatorStatus = ({ replicator }: Pick<Actors, 'replicator'>, key16?: Key16) =>
  replicator.ask<ReplicatorStatus>((reply) => ({ type: 'status', key16, reply }), ASK_MS);
