import type { Rule } from './evidence.ts';

/** No response is cut, because the origin completes each one that has an end. Own compares the bytes. */
export const whole: Rule = function* ({ history }) {
  for (const exchange of history.exchanges)
    if (exchange.received?.whole === false && !exchange.hasLeft)
      yield { what: 'a download was cut', exchange };
};
