/** Keys that an earlier release had, each with the reason why it has no effect. Their values are not checked. */
export const RETIRED_KEYS: Readonly<Record<string, string>> = {
  'http.direct': 'hits are always sent through the sockets of Node',
  'dns.batch': 'DNS responses are always sent one by one',
  'forecast.workers': 'one thread makes all forecasts',
};
