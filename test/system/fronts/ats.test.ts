import { describeContract } from './contract.ts';

describeContract('ats');
