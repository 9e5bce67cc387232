import { describeContract } from './contract.ts';

describeContract('varnish');
