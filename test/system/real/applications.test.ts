import { compare } from './harness/compare.ts';
import { apt } from './scenarios/apt.ts';
import { django } from './scenarios/django.ts';
import { flaskLogin } from './scenarios/flask-login.ts';
import { next } from './scenarios/next.ts';
import { npm } from './scenarios/npm.ts';
import { ntlm } from './scenarios/ntlm.ts';
import { registry } from './scenarios/registry.ts';
import { s3 } from './scenarios/s3.ts';
import { socketIo } from './scenarios/socket-io.ts';
import { tus } from './scenarios/tus.ts';
import { vite } from './scenarios/vite.ts';
import { wordpress, wordpressEditor } from './scenarios/wordpress.ts';

compare([
  next,
  wordpress,
  wordpressEditor,
  django,
  flaskLogin,
  vite,
  ntlm,
  socketIo,
  tus,
  apt,
  npm,
  s3,
  registry,
]);
