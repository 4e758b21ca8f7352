import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import { type LogFields, type RootLogger, silentLogger } from '../../../src/base/lib/logger.ts'
import { readSettings } from '../../../src/server/config/settings.ts'
import type { Settings } from '../../../src/server/config/table.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { configCheckSubcommand } from '../../../src/tools/cli/server/config-check.ts'
import { configShowSubcommand, connectionsNote } from '../../../src/tools/cli/server/config-show.ts'
import { serveSubcommand } from '../../../src/tools/cli/server/serve.ts'
import { fakeShell } from './fake-cluster.ts'

const directory = mkdtempSync(join(tmpdir(), 'roundhouse-config-cli-'))
after(() => rmSync(directory, { recursive: true }))

function write(name: string, text: string): string {
  writeFileSync(join(directory, name), text)
  return join(directory, name)
}

async function run(args: readonly string[], env: Record<string, string> = {}) {
  const shell = { ...fakeShell(), env, directory }
  const code = await runCli(args, shell, [configCheckSubcommand, configShowSubcommand])
  return { code, out: shell.stdout.text(), err: shell.stderr.text() }
}

const good = write('good.yaml', 'node_id: n1\nport: 9000\nmessage_timeout: 2s\nhost: 127.0.0.1\n')
const bad = write('bad.toml', 'port = "http"\ngosip_peer_count = 3\nhost = "localhost"\n')

describe('config check', () => {
  it('exits with 0 for a valid file and prints the number of settings', async () => {
    assert.deepEqual(await run(['config', 'check', good]), {
      code: 0,
      out: `${good}: ok, 4 settings\n`,
      err: '',
    })
  })

  it('exits with 78 and lists every error for an invalid file, and with 2 for a usage error', async () => {
    assert.deepEqual(await run(['config', 'check', bad]), {
      code: 78,
      out:
        `${bad}: port: "http" is not an integer from 1 to 65535\n` +
        `${bad}: unknown setting gosip_peer_count: did you mean gossip_peer_count?\n`,
      err: '',
    })
    assert.equal((await run(['config', 'check', join(directory, 'none.json')])).code, 78)
    assert.equal((await run(['config', 'check'])).code, 2)
  })

  it('checks every file that a node would load, unless it is limited to the settings', async () => {
    const settings = {
      acl_policy_file: write('policy.csv', 'p, ada, key:a, read\np, ada, keys, read\n'),
      users_file: join(directory, 'no-users'),
      peer_secret_file: write('secret', 'short'),
      tls_cert_path: write('node.crt', 'no certificate'),
      tls_key_path: write('node.key', 'no key'),
    }
    const file = write('secure.json', JSON.stringify(settings))
    const { code, out } = await run(['config', 'check', file])
    assert.equal(code, 78)
    for (const path of Object.values(settings)) assert.ok(out.includes(path), path)
    assert.match(out, /policy.csv: line 2: invalid object "keys"/)
    assert.equal((await run(['config', 'check', file, '--settings-only'])).code, 0)
  })

  it('checks the files of one node together, which may set variables of its environment', async () => {
    const shared = write('shared.env', 'HOST=::1\nPORT=1\nTLS_KEY_PATH=n.key\nAWS_REGION=eu-west-1\n')
    const own = write('own.env', 'PORT=2\nTLS_CERT_PATH=n.crt\n')
    assert.deepEqual(await run(['config', 'check', shared, own, '--settings-only']), {
      code: 0,
      out: `${shared} ${own}: ok, 4 settings; only the environment can set AWS_REGION\n`,
      err: '',
    })
    assert.match((await run(['config', 'check', shared])).err, /name them all/)
    assert.match((await run(['config', 'show', '--config-file', shared])).err, /AWS_REGION is not a setting/)
  })

  it('reports that a node without authentication would reject other machines', async () => {
    const check = async (...lines: string[]) => {
      const { code, out, err } = await run(['config', 'check', write('open.env', lines.join('\n'))])
      const isReported = (text: string) => text.includes('TRUSTED_NETWORKS) is not set')
      return code !== 0 ? (isReported(out) ? 'error' : out) : isReported(err) ? 'warning' : 'ok'
    }
    const seed = 'SEED=10.0.0.2'
    const secret = `PEER_SECRET_FILE=${write('long-secret', 'x'.repeat(16))}`
    const policyFor = (user: string) => `ACL_POLICY_FILE=${write(`${user}.csv`, `p, ${user}, *, read`)}`
    for (const line of [seed, 'HOST=10.0.0.1', 'CLUSTER_DNS=nodes', 'ADVERTISE_ADDR=n1:8080'])
      assert.equal(await check(line), 'error', line)
    assert.equal(await check('PORT=8081'), 'warning')
    assert.equal(await check('HOST=127.0.0.1', 'BALANCER_PORT=8090'), 'error')
    assert.equal(await check(seed, secret), 'warning')
    assert.equal(await check(seed, secret, policyFor('anonymous')), 'warning')
    assert.equal(await check(seed, secret, policyFor('ada')), 'ok')
    assert.equal(await check(seed, 'TRUSTED_NETWORKS=10.0.0.0/24'), 'ok')
  })

  it('rejects a security setting that would have no effect, as serve does', async () => {
    for (const [key, env] of [
      ['trusted_networks', { TRUSTED_NETWORKS: '10.0.0.0/8', USERS_FILE: 'users' }],
      ['trusted_networks', { TRUSTED_NETWORKS: '10.0.0.0/8', TLS_CA_PATH: 'ca.crt' }],
      ['peer_tls_cert_file', { PEER_TLS_CERT_FILE: 'n.crt', PEER_TLS_CA_FILE: 'ca.crt' }],
      ['backup_key_file', { BACKUP_KEY_FILE: 'backup.key' }],
    ] as const) {
      const error = new RegExp(`${key} has no effect`)
      assert.match((await run(['config', 'check', write('idle.json', JSON.stringify(env))])).out, error)
      assert.throws(() => readSettings({}, { NODE_ID: 'n1', ...env }), error)
    }
  })

  it('prints JSON with -o json', async () => {
    const response = JSON.parse((await run(['config', 'check', bad, '-o', 'json'])).out)
    assert.deepEqual([response.file, response.ok, response.errors.length], [bad, false, 2])
  })
})

describe('config show', () => {
  it('shows each value and where it comes from', async () => {
    const args = ['config', 'show', '--config-file', good, '--rpc-port', '9001']
    const { code, out } = await run(args, { ZONE: 'a' })
    assert.equal(code, 0)
    const lines = out.split('\n').map(line => line.split(/\s{2,}/))
    const line = (key: string) => lines.find(each => each[0] === key)?.slice(1)
    assert.deepEqual(line('node_id'), ['n1', `${good}:1 node_id`])
    assert.deepEqual(line('port'), ['9001', 'flag --rpc-port'])
    assert.deepEqual(line('message_timeout'), ['2s', `${good}:3 message_timeout`])
    assert.deepEqual(line('zone'), ['a', 'variable ZONE'])
    assert.deepEqual(line('data_dir'), ['data/n1', 'default'])
    assert.deepEqual(line('seed'), ['-', 'default'])
  })

  it('shows the connection limit on this machine and its reason', async () => {
    const { out } = await run(['config', 'show'], {})
    assert.match(out, /accepts up to [1-9]\d* connections\.\n$/)
    assert.match(
      connectionsNote(1_024),
      /with a limit of 1024 open files \(ulimit -Hn\), accepts up to 512 connections/,
    )
    assert.match(connectionsNote(null), /with no limit on open files, accepts up to 10000 connections/)
  })

  it('prints JSON with -o json', async () => {
    const { out } = await run(['config', 'show', '-o', 'json', '--port', '9001', '--seed', 'a:1,b'], {
      CONFIG_FILE: 'good.yaml',
    })
    const rows = JSON.parse(out)
    assert.deepEqual(rows.port, { value: 9001, source: 'flag', name: '--port' })
    assert.deepEqual(rows.seed, { value: ['a:1', 'b:9001'], source: 'flag', name: '--seed' })
    assert.deepEqual(rows.message_timeout, {
      value: '2s',
      source: 'file',
      name: 'message_timeout',
      file: good,
      line: 3,
    })
    assert.deepEqual(rows.config_file, { value: 'good.yaml', source: 'variable', name: 'CONFIG_FILE' })
    assert.deepEqual(rows.zone, { value: null, source: 'default' })
  })

  it('reads .env in the working directory, and needs no node id', async () => {
    const path = write('.env', 'PORT=7000\n')
    const rows = JSON.parse((await run(['config', 'show', '-o', 'json'])).out)
    rmSync(path)
    assert.deepEqual(rows.port, { value: 7000, source: 'file', name: 'PORT', file: path, line: 1 })
    assert.deepEqual(rows.node_id, { value: null, source: 'default' })
  })

  it('exits with 2 and lists every error in flags, variables and files', async () => {
    const args = ['config', 'show', '--config-file', bad, '--prot', '1', '-o', 'xml']
    const { code, err } = await run(args, { RAFT_TICK: 'fast' })
    assert.equal(code, 2)
    for (const error of [
      /--output: /,
      /--prot: did you mean --port/,
      /RAFT_TICK: /,
      /toml: port: /,
      /toml: unknown/,
    ])
      assert.match(err, error)
  })
})

describe('config --help', () => {
  it('explains the sources and the syntax of settings, with examples', async () => {
    const { code, out } = await run(['config', '--help'])
    assert.equal(code, 0)
    for (const output of [
      'config check',
      'config show',
      'flags',
      'variables',
      '.env',
      '.toml',
      '10s',
      '64KiB',
    ])
      assert.ok(out.includes(output), output)
  })
})

describe('serve', () => {
  it('reads .env and a settings file, and warns about likely typos in .env', async () => {
    const path = write('.env', 'CONFIG_FILE=good.yaml\nGOSIP_PEER_COUNT=3\n')
    const warnings: string[] = []
    const logger: RootLogger = {
      ...silentLogger,
      warn: (message: string, _fields?: LogFields) => void warnings.push(message),
      child: () => silentLogger,
    }
    let given: Settings | undefined
    const serve = serveSubcommand(
      settings => {
        given = settings
        return Promise.resolve({ stop: () => Promise.resolve(), finished: Promise.resolve({ code: 0 }) })
      },
      () => logger,
    )
    assert.equal(await runCli(['serve'], { ...fakeShell(), env: {}, directory }, [serve]), 0)
    rmSync(path)
    assert.deepEqual([given?.nodeId, given?.port, given?.messageTimeoutMs], ['n1', 9000, 2_000])
    assert.deepEqual(warnings, [
      `${path}:2: GOSIP_PEER_COUNT is not a setting: did you mean GOSSIP_PEER_COUNT?`,
    ])
  })
})
