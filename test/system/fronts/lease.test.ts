import { describeContract } from './contract.ts';

describeContract('lease');
