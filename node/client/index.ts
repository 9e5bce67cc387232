// `presage/client`: what programs import. docs/reference/programs.md#the-client-for-node describes it, and every export is a promise.
export { type ErrorCode, PresageError } from '../../protocol/core/errors.ts';
export { type CallOptions, type Client, connect, type DaemonAddress } from './connect.ts';
export type { DaemonEvent, EventOptions, EventType } from './events.ts';
export type { Call, MethodName, Result } from './methods.ts';
export {
  type PurgeEndpoint,
  purgeRemotely,
  type RemotePurge,
  type RemotePurgeResult,
} from './remote-purge.ts';
export { type SignUrlOptions, signUrl } from './sign-url.ts';
