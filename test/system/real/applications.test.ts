import { compare } from './harness/compare.ts';
import { django } from './scenarios/django.ts';
import { dokuwiki } from './scenarios/dokuwiki.ts';
import { flaskLogin } from './scenarios/flask-login.ts';
import { jupyter } from './scenarios/jupyter.ts';
import { longPolling } from './scenarios/long-polling.ts';
import { next } from './scenarios/next.ts';
import { ntlm } from './scenarios/ntlm.ts';
import { socketIo } from './scenarios/socket-io.ts';
import { tus } from './scenarios/tus.ts';
import { vite } from './scenarios/vite.ts';
import { wordpress, wordpressEditor } from './scenarios/wordpress.ts';

compare([
  next,
  { ...wordpress, isOperated: true },
  wordpressEditor,
  { ...django, isOperated: true },
  flaskLogin,
  vite,
  longPolling,
  ntlm,
  socketIo,
  tus,
  dokuwiki,
  jupyter,
]);
