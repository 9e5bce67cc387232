import { describe } from 'vitest';
import { IS_LONG } from '../../support/programs.ts';
import { describeContract } from './contract.ts';

describe.runIf(IS_LONG)('Traffic Server', () => describeContract('ats'));
