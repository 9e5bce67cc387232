import * as v from 'valibot';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { Allowance } from '../../../../protocol/replication/preload/allowance.ts';

/** Longest wait for the reply of an actor, real ms. */
export const ASK_MS = 5_000;

export interface CallContext {
  /** Aborted when the caller disconnects or the server closes. */
  readonly signal: AbortSignal;
  /** The caller, for the list of purges. Default: `operator`. */
  readonly caller?: string;
  /** Set if the caller has the token that only reads. */
  readonly isReadOnly?: true;
  /** Set if the call comes from another machine, with the operator's key. */
  readonly isRemote?: true;
  /** Set if the caller has a token for preloads. */
  readonly allowance?: Allowance;
}

/**
 * Who may call a method. The socket and the token of a PoP may call all.
 * - `read`: also the token that only reads. The method changes nothing, asks no origin, and shows no setting or key.
 * - `operator`: also `operator.key`, from another machine
 * - `local`: nobody else, because the method works with files on the machine of the PoP
 */
export type Rights = 'read' | 'operator' | 'local';

/** The group of a command in `presage help --all`. */
export type Section = 'pop' | 'cluster' | 'rules' | 'monitoring' | 'content' | 'demand' | 'access' | 'more';

/** How a command repeats its call until it is interrupted. */
export interface Following<Call, Result> {
  /** Returns the parameters that continue after a result. */
  readonly next: (result: Result) => Partial<Call>;
  readonly lines: (result: Result, isJson: boolean) => string[];
  /** Returns lines for standard error. */
  readonly remarks: (result: Result, before: Result | undefined) => string[];
}

/** The command line of a method. Help texts, ranges and defaults come from the schema of its parameters. */
export interface MethodCommand<Call, Result> {
  readonly section: Section;
  /** Arguments, such as `<URL>`. Each is the parameter of that name in lower case. */
  readonly usage?: string;
  /** Option of each parameter, such as `--limit <N>`. Values called `TIME` may also be ISO 8601. */
  readonly options?: { readonly [Name in keyof Call]?: string };
  /** Help text of `--verbose`, if `print` has more to show. */
  readonly verbose?: string;
  /** Whether a result has problems. If set, the option `--check` makes them an exit code. */
  readonly hasProblems?: (result: Result) => boolean;
  /** Line for standard error before a call that takes long. */
  readonly progress?: (params: Call) => string | undefined;
  /** Text for standard error after the call, if standard output must have only the result. May be empty. */
  readonly remark?: (result: Result) => string;
  /** Whether the output has a secret. */
  readonly isSecret?: true;
  readonly follow?: Following<Call, Result>;
  /** For a command that changes one PoP, by default its own: returns the one that is named. */
  readonly subject?: (params: Call) => string | undefined;
  /** Exit code; 0 by default. */
  readonly exit?: (result: Result, params: Call) => number;
}

/** A method as the command line shows it. */
export interface MethodView<Call, Result> {
  /** Also the help of the command: starts with a verb, at most 60 characters, no full stop. */
  readonly summary: string;
  readonly params: v.GenericSchema;
  /** Undefined if no command consists of this call alone. */
  readonly command?: MethodCommand<Call, Result>;
  /** Formats the result for people; JSON by default. */
  readonly print?: (result: Result, isVerbose?: boolean) => string;
}

/** One method of the local RPC. `Needs` are the parts of the daemon that it uses. */
export interface MethodSpec<Params extends v.GenericSchema, Result extends v.GenericSchema, Needs>
  extends MethodView<v.InferInput<Params>, v.InferOutput<Result>> {
  readonly rights: Rights;
  readonly params: Params;
  readonly result: Result;
  /** Errors reach the caller with their code. */
  readonly run: (
    params: v.InferOutput<Params>,
    daemon: Needs,
    context: CallContext,
  ) => v.InferOutput<Result> | Promise<v.InferOutput<Result>>;
}

export interface Method<Params extends v.GenericSchema, Result extends v.GenericSchema, Needs>
  extends MethodSpec<Params, Result, Needs> {
  /** Runs the method with parameters from a caller. Throws `RPC_PARAMS` if they do not match the schema. */
  readonly call: (params: unknown, daemon: Needs, context: CallContext) => Promise<v.InferOutput<Result>>;
}

export function method<Params extends v.GenericSchema, Result extends v.GenericSchema, Needs>(
  spec: MethodSpec<Params, Result, Needs>,
): Method<Params, Result, Needs> {
  return {
    ...spec,
    async call(params, daemon, context) {
      const parsed = v.safeParse(spec.params, params, { abortEarly: true });
      if (parsed.success) return spec.run(parsed.output, daemon, context);
      const [issue] = parsed.issues;
      const path = v.getDotPath(issue);
      throw new PresageError('RPC_PARAMS', path === null ? issue.message : `${path}: ${issue.message}`);
    },
  };
}

/** A method with the daemon that it runs on, as the server calls it. */
export interface RpcMethod {
  readonly name: string;
  readonly rights: Rights;
  readonly summary: string;
  readonly params: v.GenericSchema;
  readonly result: v.GenericSchema;
  /** Throws `RPC_PARAMS`, or the error of the method. */
  readonly call: (params: unknown, context: CallContext) => unknown;
}

interface Callable<Needs> extends Pick<RpcMethod, 'rights' | 'summary' | 'params' | 'result'> {
  readonly call: (params: unknown, daemon: Needs, context: CallContext) => unknown;
}

/** Binds methods to a daemon, which must have everything that any of them needs. */
export const bindMethods = <Needs>(
  methods: Readonly<Record<string, Callable<Needs>>>,
  daemon: Needs,
): RpcMethod[] =>
  Object.entries(methods).map(([name, one]) => ({
    ...one,
    name,
    call: (given, context) => one.call(given, daemon, context),
  }));
