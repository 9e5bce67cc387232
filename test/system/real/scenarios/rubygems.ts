import { writeFiles } from '../stage.ts';
import { contentOf, hashesOf, repository } from './repository.ts';

const PUBLISH = 'mkdir -p "$0/gems"; gem build app.gemspec; mv *.gem "$0/gems"; gem generate_index -d "$0"';

/** A folder of gems, whose indexes are compressed files with fixed names. */
export const rubygems = repository({
  name: 'RubyGems',
  needs: ['gem'],
  rules: 'preset = "static"',
  async add(stage, root, version) {
    const cwd = stage.folder('gem');
    writeFiles(cwd, {
      'app.gemspec': `Gem::Specification.new('app', '${version}.0') { |s| s.summary = s.author = 'test'; s.files = ['data'] }`,
      data: contentOf('app', version),
    });
    await stage.run('sh', ['-ec', PUBLISH, root], { cwd });
  },
  async download(stage, url) {
    const cwd = stage.folder('gems');
    const env = { HOME: stage.folder('home') };
    await stage.run('gem', ['fetch', 'app', '--clear-sources', '--source', url], { cwd, env });
    return hashesOf(cwd);
  },
});
