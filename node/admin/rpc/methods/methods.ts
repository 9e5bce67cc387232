import type * as v from 'valibot';
import { accuracy } from './accuracy.ts';
import { advise } from './advise.ts';
import { announce, announceCancel, announceList } from './announce.ts';
import {
  applyConfirm,
  applyHold,
  applyInterrupt,
  applyPlan,
  applyRecall,
  applyRelease,
  applyTry,
} from './apply.ts';
import { certificateList, certificateRenew } from './certificate.ts';
import { changes } from './changes.ts';
import { checks } from './checks.ts';
import { config } from './config.ts';
import { dnsDelegation } from './dns-delegation.ts';
import { dnsRoute } from './dns-route.ts';
import { dnsSet } from './dns-set.ts';
import { drain, undrain } from './drain.ts';
import { epochs } from './epochs.ts';
import { explain } from './explain.ts';
import { exportDocuments } from './export.ts';
import { forecast } from './forecast.ts';
import { frontCheck, frontConfig } from './front.ts';
import { gain } from './gain.ts';
import { history } from './history.ts';
import { ingest } from './ingest.ts';
import { joinCluster } from './join.ts';
import { link } from './link.ts';
import { overview } from './overview.ts';
import { peers } from './peers.ts';
import { plan } from './plan.ts';
import {
  preloadCancel,
  preloadFiles,
  preloadList,
  preloadShow,
  preloadStart,
  preloadUpload,
} from './preload.ts';
import { purge } from './purge.ts';
import { purges } from './purges.ts';
import { replicas } from './replicas.ts';
import { signal } from './signal.ts';
import { sites } from './sites.ts';
import { spread } from './spread.ts';
import { status } from './status.ts';
import { storeCheck } from './store-check.ts';
import { tag } from './tag.ts';
import { tail } from './tail.ts';
import { tokenCreate, tokenList, tokenRevoke } from './token.ts';
import { top } from './top.ts';
import { trending } from './trending.ts';
import { watched } from './watched.ts';

/**
 * All methods of the local RPC, in the order of the help. Fields may be added to results; none is removed or changes its
 * meaning.
 */
export const METHODS = {
  status,
  overview,
  sites,
  gain,
  top,
  tail,
  peers,
  epochs,
  trending,
  forecast,
  plan,
  accuracy,
  replicas,
  tag,
  explain,
  advise,
  checks,
  purge,
  purges,
  link,
  drain,
  undrain,
  announce,
  'announce.list': announceList,
  'announce.cancel': announceCancel,
  watched,
  signal,
  ingest,
  history,
  spread,
  export: exportDocuments,
  join: joinCluster,
  'release.start': preloadStart,
  'release.upload': preloadUpload,
  'release.list': preloadList,
  'release.show': preloadShow,
  'release.files': preloadFiles,
  'release.cancel': preloadCancel,
  'store.check': storeCheck,
  'dns.route': dnsRoute,
  'dns.delegation': dnsDelegation,
  'dns.set': dnsSet,
  'certificate.list': certificateList,
  'certificate.renew': certificateRenew,
  'front.config': frontConfig,
  'front.check': frontCheck,
  'token.create': tokenCreate,
  'token.list': tokenList,
  'token.revoke': tokenRevoke,
  'apply.plan': applyPlan,
  'apply.hold': applyHold,
  'apply.try': applyTry,
  'apply.confirm': applyConfirm,
  'apply.release': applyRelease,
  'apply.interrupt': applyInterrupt,
  'apply.recall': applyRecall,
  changes,
  config,
};

export type MethodName = keyof typeof METHODS;
export const isMethodName = (name: string): name is MethodName => Object.hasOwn(METHODS, name);
/** Parameters that a caller sends. */
export type Call<M extends MethodName> = v.InferInput<(typeof METHODS)[M]['params']>;
export type Result<M extends MethodName> = v.InferOutput<(typeof METHODS)[M]['result']>;

type NeedsOf<Methods> =
  Methods extends Readonly<
    Record<string, { readonly call: (params: never, daemon: infer Needs, context: never) => unknown }>
  >
    ? Needs
    : never;
/** All parts of the daemon that the methods use. */
export type MethodNeeds = NeedsOf<typeof METHODS>;
