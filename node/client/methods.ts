// In the package, `.ci/declare` replaces the declarations of this file by ones that need none of the daemon's types.
export type { Call, MethodName, Result } from '../admin/rpc/methods/methods.ts';
