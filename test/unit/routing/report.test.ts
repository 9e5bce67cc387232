import { expect, it } from 'vitest';
import { ROUTING_TOPIC, type RoutingReport } from '../../../protocol/routing/report.ts';

const { encode, decode } = ROUTING_TOPIC.message;
const lists = {
  flows: [],
  announced: [],
  listeners: [],
  nameServers: [],
  probed: [],
  origins: [],
  leaving: [],
  warmFor: [],
};

it.each([
  [1_105_438_446.4, 1_105_438_446.4],
  [0.001, 1 / 60],
])('A routing report carries the rate %d as %d', (bytes, expected) => {
  const report: RoutingReport = {
    ...lists,
    at: 0,
    position: undefined,
    isSaturated: false,
    capacity: { requests: 1, bytes },
  };
  expect(decode(encode(report)).capacity.bytes).toBe(expected);
});
