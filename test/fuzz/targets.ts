import type { Target } from './target.ts';
import { agreedTargets } from './targets/agreed.ts';
import { certificateTargets } from './targets/certificates.ts';
import { headerTargets } from './targets/headers.ts';
import { http2Targets } from './targets/http2.ts';
import { inputTargets } from './targets/input.ts';
import { joiningTargets } from './targets/joining.ts';
import { listenerTargets } from './targets/listeners.ts';
import { operationTargets } from './targets/operations.ts';
import { originTargets } from './targets/origins.ts';
import { preloadTargets } from './targets/preload.ts';
import { reportTargets } from './targets/reports.ts';
import { scannerTargets } from './targets/scanners.ts';
import { sequenceTargets } from './targets/sequences.ts';
import { servedTargets } from './targets/served.ts';
import { signalTargets } from './targets/signals.ts';
import { signedTargets } from './targets/signed.ts';
import { storedTargets } from './targets/stored.ts';
import { wireTargets } from './targets/wire.ts';

/** All decoders of untrusted input. */
export const TARGETS: readonly Target[] = [
  ...wireTargets,
  ...reportTargets,
  ...headerTargets,
  ...signedTargets,
  ...joiningTargets,
  ...operationTargets,
  ...agreedTargets,
  ...listenerTargets,
  ...http2Targets,
  ...originTargets,
  ...inputTargets,
  ...storedTargets,
  ...signalTargets,
  ...scannerTargets,
  ...servedTargets,
  ...certificateTargets,
  ...preloadTargets,
  ...sequenceTargets,
];
