import { program } from '../harness/program.ts';
import type { User } from '../harness/run.ts';
import { pythonPackage, startGunicorn } from '../programs/gunicorn.ts';
import { writeFiles } from '../stage.ts';

const APP = `
from flask import Flask, redirect, request
from flask_login import *

application = app = Flask(__name__)
app.secret_key = 'test'
manager = LoginManager(app)
# Ends a session when the address of its client changes.
manager.session_protection = 'strong'
notes = {}

@manager.user_loader
class User(UserMixin):
    def __init__(self, id): self.id = id

@app.post('/login')
def login():
    login_user(User(request.form['name']), remember=True)
    return redirect('/')

@app.get('/logout')
def logout():
    logout_user()
    return redirect('/')

@app.get('/')
def home():
    return f"{open('news').read()} for {current_user.get_id() or 'guests'}"

@app.route('/settings', methods=['GET', 'POST'])
@fresh_login_required
def settings():
    if request.form: notes[current_user.id] = request.form['note']
    return f'Note of {current_user.id}: {notes.get(current_user.id)}'
`;

async function look(user: User) {
  const pages = [await user.get('/'), await user.get('/settings')];
  return pages.map(({ status, text }) => (status === 200 ? text : status));
}

const signIn = (name: string) => async (user: User) => (await user.submit('/login', { name })).status;

export const flaskLogin = program({
  name: 'Flask-Login',
  needs: [pythonPackage('flask_login'), pythonPackage('gunicorn')],
  async start({ stage }) {
    const root = stage.folder('flask');
    writeFiles(root, { 'app.py': APP, news: 'Old news' });
    return { port: await startGunicorn(stage, root), root };
  },
  async scenario(run, { root }) {
    const [ann, bob, eve] = run.users;
    await run.twice('a guest looks', run.user(0), look);
    await run.step('Ann signs in', ann, signIn('ann'));
    await run.step('Bob signs in', bob, signIn('bob'));
    await run.step('Ann writes', ann, async () => (await ann.submit('/settings', { note: 'mine' })).text);
    await run.step('Ann looks', ann, look);
    await run.step('Bob looks', bob, look);
    for (const guest of [run.user(0), eve]) await run.step('a guest looks', guest, look);

    await run.step('Eve looks with the session of Ann', eve, () => {
      eve.cookies.set('session', ann.cookies.get('session') ?? '');
      return look(eve);
    });
    await run.step('Bob signs out', bob, async () => [(await bob.get('/logout')).status, await look(bob)]);
    await run.deploy(() => writeFiles(root, { news: 'Fresh news' }));
    await run.step('Ann looks', ann, look);
    await run.step('a guest looks', run.user(2), look);
  },
});
