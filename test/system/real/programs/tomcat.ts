import { readFileSync } from 'node:fs';
import { freePort } from '../../../support/ports.ts';
import { type Stage, writeFiles } from '../stage.ts';

export const TOMCAT = '/usr/share/tomcat10/bin/catalina.sh';

/** Starts Tomcat with the files of its root application, and returns the port. */
export async function startTomcat(stage: Stage, files: Readonly<Record<string, string>>): Promise<number> {
  const [base, port] = [stage.folder('tomcat'), await freePort()];
  writeFiles(`${base}/webapps/ROOT`, files);
  writeFiles(base, {
    'conf/web.xml': readFileSync('/usr/share/tomcat10/etc/web.xml'),
    'conf/server.xml': `<Server port="-1"><Service name="Catalina">
      <Connector address="127.0.0.1" port="${port}"/>
      <Engine name="Catalina" defaultHost="localhost"><Host name="localhost" appBase="webapps"/></Engine>
    </Service></Server>`,
  });
  await stage.serve(port, TOMCAT, ['run'], { env: { CATALINA_BASE: base }, signal: 'SIGKILL' });
  return port;
}
