import * as v from 'valibot';
import type { ForecastExplanation } from '../../../actors/demand/forecaster.ts';
import type { Actors } from '../../../actors/supervision/actors.ts';
import type { ClusterDocuments } from '../../cluster/documents.ts';
import {
  counted,
  decimal,
  fields,
  instant as formatInstant,
  printable,
  span,
  table,
} from '../../platform/terminal.ts';
import { count, instant, list, named, nullable, number, resource, text } from '../results/fields.ts';
import { keysOf, type Naming, regionOf, resourceOf } from '../results/names.ts';
import { ASK_MS, method } from './method.ts';

/** Forecasts are integers, thousandths of a request. */
const MILLI = 1_000;

const regionForecast = v.object({
  region: text('Region of the clients'),
  model: text('Forecasting model'),
  class: text('Class of the series: rising, established or new'),
  start: instant('Start of the first step, demand time'),
  stepMs: count('Length of a step, ms of demand time'),
  mean: list(v.number(), 'Expected requests in each step'),
  lower: list(v.number(), 'Lower quantile in each step'),
  upper: list(v.number(), 'Upper quantile in each step'),
  recent: list(v.number(), 'Past requests, oldest step first'),
  error: nullable(number('Mean absolute scaled error of the model on this series')),
});
type RegionForecast = v.InferOutput<typeof regionForecast>;

interface Needs extends Naming {
  readonly actors: Pick<Actors, 'forecaster'>;
  readonly operator: Pick<ClusterDocuments, 'charters'>;
}

export const forecast = method({
  summary: 'Show the expected requests for a resource, by region',
  params: v.strictObject({ resource, region: v.optional(text('Only requests from this region')) }),
  result: v.object({ ...named, regions: list(regionForecast, 'Regions, most expected requests first') }),
  command: { usage: '<RESOURCE>', options: { region: '--region <REGION>' } },

  async run({ resource: wanted, region: name }, daemon: Needs) {
    const { key16 } = resourceOf(daemon, wanted);
    const region = regionOf(daemon, name);
    const { forecasts, planned } = await daemon.actors.forecaster.ask<ForecastExplanation>(
      (reply) => ({ type: 'explain', key16, reply }),
      ASK_MS,
    );
    const { horizonMs } = daemon.operator.charters.current();
    const regions = forecasts
      .filter((one) => region === undefined || one.region === region)
      .sort((a, b) => b.mean - a.mean)
      .map(
        (one): RegionForecast => ({
          region: one.region,
          model: one.model,
          start: planned.madeAt,
          stepMs: horizonMs,
          class: one.class === 'burst' ? 'rising' : one.class === 'new' ? 'new' : 'established',
          mean: [one.mean / MILLI],
          lower: [0],
          upper: [one.upper / MILLI],
          recent: [...one.recent],
          error: null,
        }),
      );
    return { ...keysOf(daemon, key16), regions };
  },

  print: ({ key, key16, regions }) =>
    [
      fields([
        ['resource', key],
        ['key16', key16],
      ]),
      ...(regions.length === 0 ? ['no requests are forecast yet'] : regions.map(regionTable)),
    ].join('\n\n'),
});

function regionTable(one: RegionForecast): string {
  const error = one.error === null ? '' : `, error ${decimal(one.error)} MASE`;
  const total = one.recent.reduce((sum, requests) => sum + requests, 0);
  const recent = total === 0 ? '' : `; ${counted(Math.round(total), 'recent request')}`;
  const head = `${one.region}: ${one.class}, model ${one.model}, steps of ${span(one.stepMs)}${error}${recent}`;
  const rows = one.mean.map((mean, step) => [
    formatInstant(one.start + step * one.stepMs),
    ...[one.lower[step] ?? mean, mean, one.upper[step] ?? mean].map(decimal),
  ]);
  return `${printable(head)}\n${table(['from', '>lower', '>mean', '>upper'], rows)}`;
}
