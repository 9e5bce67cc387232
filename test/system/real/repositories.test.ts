import { compare } from './harness/compare.ts';
import { aria2 } from './scenarios/aria2.ts';
import { cargo } from './scenarios/cargo.ts';
import { conda } from './scenarios/conda.ts';
import { dnf } from './scenarios/dnf.ts';
import { git } from './scenarios/git.ts';
import { go } from './scenarios/go.ts';
import { maven } from './scenarios/maven.ts';
import { pip } from './scenarios/pip.ts';
import { webdav } from './scenarios/webdav.ts';

compare([pip, conda, maven, cargo, go, dnf, git, webdav, aria2]);
