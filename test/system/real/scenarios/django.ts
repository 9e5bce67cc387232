import { appendFileSync, cpSync } from 'node:fs';
import { join } from 'node:path';
import { program } from '../harness/program.ts';
import type { User } from '../harness/run.ts';
import { PYTHON, pythonPackage, startGunicorn } from '../programs/gunicorn.ts';
import { writeFiles } from '../stage.ts';

const APP = `
import os, secrets, django
from django.conf import settings

contrib = lambda names: ['django.contrib.' + name for name in names.split()]
settings.configure(
    SECRET_KEY='test', ALLOWED_HOSTS=['*'], ROOT_URLCONF=__name__, STATIC_URL='/static/', STATIC_ROOT='static',
    DATABASES={'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': 'db.sqlite'}},
    PASSWORD_HASHERS=contrib('auth.hashers.MD5PasswordHasher'),
    INSTALLED_APPS=contrib('admin auth contenttypes sessions messages staticfiles'),
    MIDDLEWARE=['django.middleware.common.CommonMiddleware', 'django.middleware.csrf.CsrfViewMiddleware'] + contrib(
        'sessions.middleware.SessionMiddleware auth.middleware.AuthenticationMiddleware messages.middleware.MessageMiddleware'),
    TEMPLATES=[{'BACKEND': 'django.template.backends.django.DjangoTemplates', 'APP_DIRS': True, 'OPTIONS': {
        'context_processors': ['django.template.context_processors.request'] + contrib(
            'auth.context_processors.auth messages.context_processors.messages')}}])
django.setup()

from django.contrib import admin
from django.contrib.auth.models import Group, User
from django.core.management import call_command
from django.core.paginator import Paginator
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.shortcuts import redirect
from django.urls import path
from django.views.static import serve

def home(request):
    icons = sorted(name for name in os.listdir('static/admin/img') if name.endswith('.svg'))
    groups = ', '.join(Group.objects.values_list('name', flat=True))
    images = ''.join(f'<img src="/static/admin/img/{name}">' for name in icons)
    return HttpResponse(f'<h1>Groups: {groups}</h1>{images}')

def cart(request):
    if request.GET:
        request.session['items'] = request.session.get('items', 0) + 1
        return redirect('/cart')
    return HttpResponse(f"<h1>Items: {request.session.get('items', 0)}</h1>")

def welcome(request):
    # A web server in front often adds Surrogate-Control to all responses.
    headers = {'Cache-Control': 'private', 'Surrogate-Control': 'max-age=600'}
    return HttpResponse(f"<h1>Welcome, {request.COOKIES.get('name', 'guest')}</h1>", headers=headers)

def listing(request):
    return HttpResponse(f"<h1>{list(Paginator(range(50), 10).get_page(request.GET.get('page')))}</h1>")

def form(request):
    return HttpResponse(f'<input name="token" value="{secrets.token_hex(16)}">')

urlpatterns = [
    path('list', listing), path('form', form),
    path('', home), path('cart', cart), path('welcome', welcome), path('admin/', admin.site.urls),
    path('static/<path:path>', serve, {'document_root': 'static'})]
application = get_wsgi_application()

if __name__ == '__main__':
    call_command('migrate', verbosity=0)
    call_command('collectstatic', interactive=False, verbosity=0)
    User.objects.create_superuser('ann', password='secret')
`;

/** Follows redirects, and loads a page with its files. */
async function open(user: User, path: string): Promise<object> {
  const { status, headers, text } = await user.get(path);
  if (headers.location) return open(user, headers.location);
  let bytes = 0;
  for (const [file] of text.matchAll(/\/static\/[^"]+/g)) bytes += (await user.get(file)).body.length;
  return { path, status, heading: /<h1>(.*)<\/h1>/.exec(text)?.[1], bytes };
}

async function submit(user: User, path: string, fields: Readonly<Record<string, string>>) {
  const [, csrfmiddlewaretoken = ''] =
    /csrfmiddlewaretoken" value="(\w+)/.exec((await user.get(path)).text) ?? [];
  const { status, headers } = await user.submit(path, { ...fields, csrfmiddlewaretoken });
  return headers.location ? open(user, headers.location) : status;
}

export const django = program({
  name: 'Django',
  needs: [pythonPackage('django'), pythonPackage('gunicorn')],
  async build(stage) {
    const cwd = stage.folder('django');
    writeFiles(cwd, { 'app.py': APP });
    await stage.run(PYTHON, ['app.py'], { cwd });
    return cwd;
  },
  async start({ stage, built }) {
    const root = stage.folder('django');
    cpSync(built, root, { recursive: true, preserveTimestamps: true });
    return { port: await startGunicorn(stage, root), root };
  },
  async scenario(run, { root }) {
    const [ann, bob, eve] = run.users;
    const see = (path: string) => (user: User) => open(user, path);
    const everybodySees = async (path: string) => {
      for (const user of run.users) await run.step(path, user, see(path));
    };

    await run.twice('/', ann, see('/'));
    await everybodySees('/');
    await run.step('Ann signs in', ann, () =>
      submit(ann, '/admin/login/?next=/admin/', { username: 'ann', password: 'secret' }),
    );
    await everybodySees('/admin/');
    await run.step('Bob shops', bob, see('/cart?add=1'));
    await everybodySees('/cart');
    ann.cookies.set('name', 'Ann');
    await everybodySees('/welcome');
    await run.step('Ann adds a group', ann, () => submit(ann, '/admin/auth/group/add/', { name: 'editors' }));
    await run.soon('/', eve, see('/'));

    await run.deploy(() => appendFileSync(join(root, 'static/admin/img/icon-yes.svg'), '<!-- new -->'));
    await everybodySees('/');
    await run.step('Ann signs out', ann, see('/admin/logout/'));
    await run.step('/admin/', ann, see('/admin/'));
  },
});
