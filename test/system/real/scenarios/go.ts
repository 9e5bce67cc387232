import { join } from 'node:path';
import { writeFiles } from '../stage.ts';
import { contentOf, dependenciesOf, hashesOf, packagesOf, repository } from './repository.ts';

/** A proxy for Go modules. `app` imports its dependencies without versions, so `go get` looks up the latest. */
export const go = repository({
  name: 'Go proxy',
  needs: ['go', 'zip'],
  preset: 'go',
  async add(stage, root, version) {
    const tags = Array.from({ length: version }, (_, index) => `v1.${index + 1}.0`);
    const tag = `v1.${version}.0`;
    for (const name of packagesOf(version)) {
      const [cwd, module] = [stage.folder('module'), `example.test/${name}`];
      const mod = `module ${module}\n\ngo 1.19\n`;
      const imports = dependenciesOf(name).map((other) => `import _ "example.test/${other}"\n`);
      const info = JSON.stringify({ Version: tag });
      writeFiles(join(cwd, `${module}@${tag}`), {
        'go.mod': mod,
        'code.go': `package ${name}\n${imports.join('')}`,
        data: contentOf(name, version),
      });
      writeFiles(join(root, module), {
        '@latest': info,
        '@v/list': tags.join('\n'),
        [`@v/${tag}.info`]: info,
        [`@v/${tag}.mod`]: mod,
      });
      await stage.run('zip', ['-qrD', join(root, module, `@v/${tag}.zip`), '.'], { cwd });
    }
  },
  async download(stage, url) {
    const HOME = stage.folder('go');
    writeFiles(HOME, { 'project/go.mod': 'module project\n\ngo 1.19\n' });
    await stage.run('go', ['get', '-modcacherw', 'example.test/app@latest'], {
      cwd: join(HOME, 'project'),
      env: { HOME, GOPROXY: url, GOSUMDB: 'off', GOTOOLCHAIN: 'local', GOVCS: '*:off' },
    });
    return hashesOf(join(HOME, 'go/pkg/mod'), /\/data$/);
  },
});
