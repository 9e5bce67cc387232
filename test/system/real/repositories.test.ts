import { compare } from './harness/compare.ts';
import { apt } from './scenarios/apt.ts';
import { aria2 } from './scenarios/aria2.ts';
import { cargo } from './scenarios/cargo.ts';
import { conda } from './scenarios/conda.ts';
import { dnf } from './scenarios/dnf.ts';
import { git } from './scenarios/git.ts';
import { go } from './scenarios/go.ts';
import { maven } from './scenarios/maven.ts';
import { npm } from './scenarios/npm.ts';
import { pip } from './scenarios/pip.ts';
import { registry } from './scenarios/registry.ts';
import { restic } from './scenarios/restic.ts';
import { rubygems } from './scenarios/rubygems.ts';
import { s3 } from './scenarios/s3.ts';
import { webdav } from './scenarios/webdav.ts';
import { zsync } from './scenarios/zsync.ts';

compare([
  pip,
  conda,
  maven,
  cargo,
  go,
  dnf,
  git,
  webdav,
  aria2,
  apt,
  npm,
  s3,
  registry,
  zsync,
  rubygems,
  restic,
]);
