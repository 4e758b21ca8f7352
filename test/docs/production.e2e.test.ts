/**
 * Runs the commands of docs/operations/production.md. A machine is a directory and a loopback address, and the bucket is in
 * MinIO. Shell functions stand in for the programs that need root or other hosts, and the test starts each enabled unit as
 * systemd would, without its user and its sandbox.
 */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { it } from 'node:test'
import { pathToFileURL } from 'node:url'
import { parseEnv, promisify } from 'node:util'
import {
  inPath,
  OwnProcess,
  ownPort,
  removeDirectory,
  temporaryDirectory,
} from '../../src/tools/bench/own-process.ts'
import { eventually } from '../support/cluster-harness.ts'
import { programPath } from '../support/cluster-program.ts'
import { assertTimely } from '../support/elapsed.ts'
import { modulePath } from '../support/program.ts'
import { bucket, credentials, isolatedEnv, missingS3, S3Server } from '../support/s3-server.ts'
import { type Application, type Connections, startApplication } from './production-application.ts'

const root = resolve(import.meta.dirname, '../..')
const missing = ['prometheus', 'protoc', 'grpc_python_plugin'].find(name => inPath(name) === null)
const skip = missingS3('minio') || (missing !== undefined && `${missing} is not installed`)
const patienceMs = 120_000
const workstation = 'workstation'
const machines = ['127.0.0.11', '127.0.0.12', '127.0.0.13', '127.0.0.14']

/** They run in the directory of a host, which is next to those of the others. */
const standIns = `
npm() { if [ "$1" = root ]; then echo "$PWD/../packages"; else ln -s ../../packages/roundhouse/command bin/roundhouse; fi; }
scp() { local to=\${!#}; to=\${to#root@}; cp "\${@:1:$#-1}" "../\${to/:/}"; }
useradd() { echo "\${!#}" > user; }
chgrp() { [ "$2" = "$(cat user)" ] && [ -d "$3" ]; }
systemctl() { [ "$1" = daemon-reload ] || { [ "$1 $2" = 'enable --now' ] && echo "$3" > enabled; }; }
`

/** Creates the hosts' directories, and the package with the program under test. */
function prepareHosts(directory: string): void {
  const installed = join(directory, 'packages/roundhouse')
  mkdirSync(join(installed, 'dist'), { recursive: true })
  symlinkSync(programPath(), join(installed, 'dist/main.js'))
  writeFileSync(join(installed, 'command'), `#!/bin/sh\nexec node '${programPath()}' "$@"\n`, { mode: 0o755 })
  for (const name of ['certs.sh', 'deploy']) symlinkSync(join(root, name), join(installed, name))
  for (const host of [workstation, ...machines])
    for (const path of ['bin', 'opt', 'etc/systemd/system'])
      mkdirSync(join(directory, host, path), { recursive: true })
}

/** The command and the environment of the unit that is enabled on the machine in `home`. */
function enabledUnit(home: string, hostName: string) {
  const [template, instance] = readFileSync(join(home, 'enabled'), 'utf8').trim().split('@')
  const read = (path: string) =>
    readFileSync(path, 'utf8').replaceAll(/(?<=[= -])\/(?=etc|opt|var)/g, `${home}/`)
  const unit = read(join(home, `etc/systemd/system/${template}@.service`))
    .replaceAll('%i', instance!)
    .replaceAll('%H', hostName)
  const values = (name: string) => unit.match(new RegExp(`(?<=^${name}=-?)[^-].*`, 'gm'))!
  assert.deepEqual(values('User'), [readFileSync(join(home, 'user'), 'utf8').trim()])
  mkdirSync(join(home, 'var/lib', values('StateDirectory')[0]!), { recursive: true })
  const settings = [...values('Environment')[0]!.split(' '), ...values('EnvironmentFile').map(read)]
  return {
    command: values('ExecStart')[0]!.replace('/usr/bin/node', process.execPath).split(' '),
    env: parseEnv(settings.join('\n')),
  }
}

/** Runs the program of this section as if it had started in `home`. */
function connectionsOf(section: string, home: string): Promise<Connections> {
  const program = /^```js\n([\s\S]*?)^```$/m
    .exec(section)![1]!
    .replace("'roundhouse'", `'${modulePath(join(root, 'src/client/entry.ts'))}'`)
    .replaceAll(/(?<=')(?=certs\/|passwords\/)/g, `${home}/`)
  const path = join(home, 'application.mjs')
  writeFileSync(path, `${program}export { client, redisOptions }\n`)
  return import(pathToFileURL(path).href)
}

it('the cluster of docs/operations/production.md runs an application through the loss of a machine, and no node pauses', {
  skip,
}, async t => {
  const directory = temporaryDirectory('roundhouse-production-')
  const running: OwnProcess[] = []
  const s3 = new S3Server('minio')
  let application: Application | null = null
  t.after(async () => {
    await application?.destroy()
    await Promise.all([...running.map(each => each.kill()), s3.stop()])
    removeDirectory(directory)
  })
  await s3.start(join(directory, 's3'))
  prepareHosts(directory)
  const port = await ownPort()
  const local = (path: string) =>
    readFileSync(join(root, path), 'utf8').replaceAll('10.0.0.', '127.0.0.1').replaceAll('8081', `${port}`)
  const page = local('docs/operations/production.md')
    .replaceAll('acme-backups', bucket)
    .replace('YOUR_KEY_ID', credentials.accessKeyId)
    .replace('YOUR_SECRET', credentials.secretAccessKey)
    .replace('scrape_interval: 10s', 'scrape_interval: 2s')
  const envOf = (host: string) => ({
    ...isolatedEnv(s3.endpoint),
    PATH: `${join(directory, host, 'bin')}:${dirname(process.execPath)}:${process.env.PATH}`,
    TMPDIR: directory,
  })

  /** The lines that have changed the workstation's shell. */
  const shellState: string[] = []
  const run = async (host: string, script: string) => {
    const cwd = join(directory, host)
    // The paths under /etc in the workstation's commands are those of the machines.
    const here = script.replaceAll(
      host === workstation ? /(?<=\s)\/(?=opt)/g : /(?<=\s)\/(?=opt|etc)/g,
      `${cwd}/`,
    )
    const lines = [standIns, ...(host === workstation ? shellState : []), here]
    const options = { cwd, env: envOf(host), timeout: patienceMs }
    return (await promisify(execFile)('bash', ['--norc', '-euc', lines.join('\n')], options)).stdout
  }
  const start = (host: string, command: string[], env: object = {}) => {
    const started = new OwnProcess({
      name: host,
      command,
      env: { ...envOf(host), ...env },
      directory: join(directory, host),
      isSupervised: false,
    })
    running.push(started)
    return started
  }

  const nodes = new Map<string, OwnProcess>()
  /** Runs the shell blocks of these sections, and returns the workstation's output. */
  const follow = async (text: string, hosts: readonly string[] = []) => {
    let outputs = ''
    for (const [, where, block] of text.matchAll(/^```sh\n(.*)\n([\s\S]*?)^```$/gm)) {
      if (where === '# On the workstation:') {
        shellState.push(...(block!.match(/^(export|umask) .*/gm) ?? []))
        if (/^roundhouse status$/m.test(block!))
          await eventually('the backup and the archive', patienceMs, async () => {
            assert.match(await run(workstation, 'roundhouse status'), /^healthy.*^backup +\d.*^archive /ms)
            return true
          })
        const output = await run(workstation, block!)
        for (const [, shown] of block!.matchAll(/# → (.*)/g))
          assert.ok(output.split('\n').includes(shown!), output)
        outputs += output
        continue
      }
      if (where !== '# Everywhere, as root:') assert.equal(where, '# On each machine, as root:')
      else if (nodes.size === 0) await run(workstation, block!)
      for (const host of hosts) {
        const number = machines.indexOf(host) + 1
        await run(host, block!.replace('@node1', `@node${number}`))
        if (!block!.includes('systemctl enable')) continue
        const { command, env } = enabledUnit(join(directory, host), `machine${number}`)
        nodes.set(host, start(host, command, env))
      }
    }
    return outputs
  }
  const section = (heading: string) => page.split(/^## /m).find(each => each.startsWith(heading))!

  const outputs = await follow(page.slice(0, page.indexOf('## 7. ')), machines.slice(0, 3))
  const web = `127.0.0.1:${await ownPort()}`
  start(workstation, ['prometheus', '--config.file=prometheus/prometheus.yml', `--web.listen-address=${web}`])

  assert.match(outputs, /^restored: 1 key/m)
  assert.match(outputs, /^node3 .* alive +machine3 /m)
  const as = (user: string) => `ROUNDHOUSE_USER=${user} ROUNDHOUSE_PASSWORD=$(cat passwords/${user})`
  await run(workstation, `${as('app')} roundhouse stream create app-events --partitions 1`)
  const exchange = `export ${as('app')}; echo one | roundhouse produce app-events; roundhouse consume app-events --group g`
  assert.match(await run(workstation, exchange), /one$/m)
  await assert.rejects(run(workstation, `${as('app')} roundhouse get restored:greeting`), /NOPERM/)
  const anonymous = `curl -s -o /dev/null -w '%{http_code}' --cacert certs/ca.crt https://${machines[0]}:${port}/metrics`
  assert.equal(await run(workstation, anonymous), '401')

  const query = async (path: string) =>
    JSON.parse(await (await fetch(`http://${web}/api/v1/${path}`)).text()).data
  await eventually('Prometheus scrapes every node', patienceMs, async () => {
    const { activeTargets } = await query('targets')
    const states = activeTargets.map(
      (each: { health: string; lastError: string }) => each.lastError || each.health,
    )
    assert.deepEqual(states, ['up', 'up', 'up'])
    return true
  })
  assert.ok((await query('rules')).groups[0].rules.length > 0)

  const example = /^```python\n([\s\S]*?)^```$/m.exec(local('docs/guides/grpc-examples.md'))![1]
  const protoc = `protoc -I ${root}/proto --python_out=. --grpc_out=. --plugin=protoc-gen-grpc=$(command -v grpc_python_plugin)`
  const python = `${protoc} ${root}/proto/roundhouse/v1/*.proto; /usr/bin/python3 - <<'END'\n${example}END`
  assert.equal(await run(workstation, python), "b'hello'\n")

  await run(workstation, 'roundhouse database change 2 --max-size 16MiB --eviction allkeys-lru --yes')
  const since = new Date().toISOString()
  application = await startApplication(await connectionsOf(section('7. '), join(directory, workstation)))
  await application.progressed()

  await follow(section('Renew the certificates'))
  for (const node of nodes.values())
    await eventually('the certificate is loaded', patienceMs, () =>
      node.output.includes('certificates reloaded'),
    )
  await application.progressed()

  await nodes.get(machines[2]!)!.kill()
  await application.progressed()
  const [preparation, replacement] = section('Replace a machine').split(/^Start /m)
  await follow(section('2. ') + preparation + section('4. '), machines.slice(3))
  await follow(replacement!)
  await run(workstation, 'roundhouse health --wait --nodes 3')
  assert.ok(readFileSync(join(directory, workstation, 'prometheus/prometheus.yml')).includes(machines[3]!))
  await application.progressed()
  await application.finish()
  const events = await run(workstation, `roundhouse events --kind node --since ${since}`)
  assert.match(events, / node_down /)
  assertTimely(!events.includes(' node_paused '), events)
  await assert.rejects(run(workstation, `${as('app')} roundhouse stream delete app-orders`), /NOPERM/)
})
