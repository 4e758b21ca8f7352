import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import fc from 'fast-check'
import { stringify as stringifyToml } from 'smol-toml'
import { stringify as stringifyYaml } from 'yaml'
import { isError } from '../../../src/base/errors.ts'
import { formatDuration, formatSize } from '../../../src/base/lib/units.ts'
import { parseSettingsFile, readSettingsFile, type SettingsFile } from '../../../src/server/config/file.ts'
import { configNotes, notesOn, valuesIn } from '../../../src/server/config/file-values.ts'
import { joinAddress, splitAddress } from '../../../src/server/config/forms.ts'
import {
  checkFiles,
  readFiles,
  readSettings,
  settingFlags,
  settingRows,
} from '../../../src/server/config/settings.ts'
import { entries, originText, type Settings } from '../../../src/server/config/table.ts'
import { assertShown } from '../../docs/tables.ts'

const read = (flags: Record<string, unknown>, env: Record<string, string> = {}): Settings =>
  readSettings({ 'node-id': 'n1', ...flags }, env)

function problemsOf(run: () => unknown): readonly string[] {
  try {
    run()
  } catch (error) {
    if (isError(error, 'CONFIG')) return error.facts.mistakes
    throw error
  }
  return []
}

describe('settings', () => {
  it('match docs/reference/configuration.md', () => assertShown('settings'))

  it('accept the durations and sizes that they give as examples', () => {
    for (const [key, { form }] of entries) {
      if (form.name !== 'duration' && form.name !== 'size') continue
      for (const example of /such as ([^;]+)/.exec(form.accepted)![1]!.split(/, | or /))
        assert.notEqual(form.parse(example), undefined, `${key}: ${example}`)
    }
  })

  it('have defaults for all but the node id', () => {
    const settings = read({})
    assert.deepEqual([settings.host, settings.port, settings.bootstrap], ['0.0.0.0', 8080, false])
    assert.deepEqual(
      [settings.shardCount, settings.replicationFactor, settings.vNodeCount, settings.gossipPeerCount],
      [8, 3, 128, 2],
    )
    assert.deepEqual(
      [settings.heartbeatIntervalMs, settings.messageTimeoutMs, settings.cleanupIntervalMs],
      [1_000, 5_000, 10_000],
    )
    assert.deepEqual(
      [settings.raftTickMs, settings.raftHeartbeatTicks, settings.journalBudgetBytes],
      [50, 5, 536_870_912],
    )
    assert.equal(settings.dataDir, 'data/n1')
    assert.deepEqual([...settings.given], [['nodeId', { kind: 'flag', name: '--node-id' }]])
  })

  it('are read from the variables of the systems that Roundhouse replaces', () => {
    const settings = readSettings(
      {},
      {
        NODE_ID: 'n7',
        HOST: '10.0.0.7',
        PORT: '9000',
        SEED_NODE_ADDR: 'n1:9000',
        SEED_NODE_ID: 'n1',
        DATA_DIR: '/d',
      },
    )
    assert.deepEqual(
      [settings.nodeId, settings.host, settings.port, settings.seed, settings.dataDir],
      ['n7', '10.0.0.7', 9000, ['n1:9000'], '/d'],
    )
  })

  it('prefer a flag to a variable, and treat an empty variable as unset', () => {
    assert.equal(read({ port: '1' }, { PORT: '2' }).port, 1)
    assert.equal(read({}, { PORT: '' }).port, 8080)
  })

  it('ignore the variables that Kubernetes sets for services', () => {
    const env = {
      REDIS_PORT: 'tcp://10.96.0.7:6379',
      RPC_PORT: 'udp://[fd00::7]:53',
      HTTP_PORT: 'sctp://a:1',
    }
    const { redisPort, port, httpPort } = read({}, env)
    assert.deepEqual([redisPort, port, httpPort], [0, 8080, 0])
    const files = { dotenv: file('.env', 'REDIS_PORT=6380'), config: null }
    assert.equal(readSettings({ 'node-id': 'n1' }, env, [], files).redisPort, 6380)
    assert.throws(() => read({}, { REDIS_PORT: 'redis://cache' }), /REDIS_PORT/)
  })

  it('join repeated and listed seeds, and give bare hosts their own port', () => {
    assert.deepEqual(read({ seed: ['a', 'b:1,[::1]:2'], port: '9' }).seed, ['a:9', 'b:1', '[::1]:2'])
  })

  it('advertise what peers can dial, never the unspecified address', () => {
    assert.equal(read({ host: '127.0.0.1', port: '8081' }).advertiseAddr, '127.0.0.1:8081')
    assert.doesNotMatch(read({}).advertiseAddr, /^0\.0\.0\.0/)
    const both = read({ 'advertise-addr': 'node1', 'advertise-client-addr': '127.0.0.1:8081' })
    assert.deepEqual([both.advertiseAddr, both.advertiseClientAddr], ['node1:8080', '127.0.0.1:8081'])
    assert.equal(read({ 'advertise-addr': 'node1:1' }).advertiseClientAddr, 'node1:1')
    assert.match(problemsOf(() => read({ 'advertise-addr': '0.0.0.0:1' }))[0]!, /0\.0\.0\.0 is not allowed/)
  })

  it('report every error at once, each with its source and the expected value', () => {
    const problems = problemsOf(() =>
      readSettings(
        {
          port: 'http',
          'shard-count': '48',
          'raft-tick': '50',
          seed: ['a:b'],
          'log-level': 'loud',
          zone: ['a', 'b'],
        },
        { HEARTBEAT_INTERVAL: '1d', JOURNAL_BUDGET: '1MiB', BOOTSTRAP: 'perhaps' },
        ['unknown option --prot: did you mean --port?'],
      ),
    )
    assert.deepEqual(problems, [
      'unknown option --prot: did you mean --port?',
      '--node-id (or NODE_ID) is missing: expected 1 to 64 letters, digits, dots, dashes or underscores',
      '--port: "http" is not an integer from 1 to 65535',
      'BOOTSTRAP: "perhaps" is not true, false, or the ID of the node that bootstraps the cluster (it must contain a digit)',
      '--seed: "a:b" is not a comma-separated list of addresses, such as node1:8080,node2:8080',
      '--zone is given 2 times: use it only once',
      '--shard-count: "48" is not a power of two from 1 to 4096',
      'HEARTBEAT_INTERVAL: "1d" is not a duration from 50ms to 1m, such as 250ms or 10s',
      '--raft-tick: "50" is not a duration from 5ms to 5s, such as 250ms',
      'JOURNAL_BUDGET: "1MiB" is not a size from 64MiB to 1024GiB, such as 512MiB or 2GiB',
      '--log-level: "loud" is not one of debug, info, warn, error, silent',
    ])
  })

  it('reject an election timeout that is within one heartbeat', () => {
    assert.match(problemsOf(() => read({ 'raft-heartbeat-interval': '20' }))[0]!, /must be greater than/)
  })

  it('have one flag each', () => {
    const flags = settingFlags().map(each => each.flag)
    assert.equal(new Set(flags).size, flags.length)
  })
})

const utf8 = (text: string) => new TextEncoder().encode(text)
const file = (path: string, text: string): SettingsFile => parseSettingsFile(path, utf8(text))

describe('settings from files', () => {
  it('are read alike from all four formats', () => {
    const texts = {
      'n.yaml':
        'node_id: n1\nport: 9000\nbootstrap: true\nseed: [a:1, "[::1]:2"]\nmessage_timeout: 2s\njournal_budget: 64MiB\n',
      'n.toml':
        'node_id = "n1"\nport = 9000\nbootstrap = true\nseed = ["a:1", "[::1]:2"]\nmessage_timeout = "2s"\njournal_budget = "64MiB"\n',
      'n.json':
        '{"node_id": "n1", "port": 9000, "bootstrap": true, "seed": ["a:1", "[::1]:2"], "message_timeout": "2s", "journal_budget": 67108864}',
      'n.env':
        'NODE_ID=n1\nexport PORT=9000 # both\nBOOTSTRAP="true"\nSEED=\'a:1,[::1]:2\'\nMESSAGE_TIMEOUT=2s\nJOURNAL_BUDGET=64MiB\n',
    }
    for (const [path, text] of Object.entries(texts)) {
      const settings = readSettings({}, {}, [], { dotenv: null, config: file(path, text) })
      const { nodeId, port, bootstrap, seed, messageTimeoutMs, journalBudgetBytes } = settings
      assert.deepEqual(
        [nodeId, port, bootstrap, seed, messageTimeoutMs, journalBudgetBytes],
        ['n1', 9000, true, ['a:1', '[::1]:2'], 2_000, 2 ** 26],
        path,
      )
      assert.equal(settings.given.size, 6)
    }
  })

  it('have the precedence flag, variable, .env, file, default', () => {
    const sources = ['flag', 'variable', 'dotenv', 'file'] as const
    for (let mask = 0; mask < 16; mask++) {
      const has = (source: (typeof sources)[number]) => (mask & (1 << sources.indexOf(source))) !== 0
      const settings = readSettings(
        { 'node-id': 'n1', ...(has('flag') ? { port: '1001' } : {}) },
        has('variable') ? { PORT: '1002' } : {},
        [],
        {
          dotenv: file('.env', `ZONE=z\n${has('dotenv') ? 'PORT=1003\n' : ''}`),
          config: file('n.yaml', `zone: y\n${has('file') ? 'port: 1004\n' : ''}`),
        },
      )
      const first = sources.findIndex(has)
      assert.equal(settings.port, first === -1 ? 8080 : 1001 + first, `${mask}`)
      const origin = settings.given.get('port')
      assert.equal(
        origin === undefined ? null : originText(origin),
        [null, 'flag --port', 'variable PORT', '.env:2 PORT', 'n.yaml:2 port'][first + 1],
      )
      assert.equal(settings.zone, 'z')
    }
  })

  it('ignore a .env value that an empty variable hides, and treat an empty value in a file as unset', () => {
    const files = {
      dotenv: file('.env', 'PORT=1\nZONE='),
      config: file('n.yaml', 'zone: y\nhost:\nseed: []\n'),
    }
    const settings = readSettings({ 'node-id': 'n1' }, { PORT: '' }, [], files)
    assert.deepEqual([settings.port, settings.zone, settings.host], [8080, 'y', '0.0.0.0'])
  })

  it('report every error at once, with file, line and key', () => {
    const dotenv = file('.env', 'RAFT_ELECTION_TIMEOUT=fast\nCOMPOSE_FILE=x\n')
    const config = file(
      'n.json',
      '{\n  "node_id": 7,\n  "port": "http",\n  "gosip_peer_count": 3,\n  "v-node-count": ["1"],\n  "bootstrap": 1,\n' +
        '  "zone": true,\n  "seed": {"a": 1},\n  "config_file": "x.json",\n  "node_name": "n1"\n}',
    )
    assert.deepEqual(
      problemsOf(() =>
        readSettings({ 'log-level': 'loud' }, { RAFT_TICK: '50' }, ['from the shell'], { dotenv, config }),
      ),
      [
        'from the shell',
        'RAFT_TICK: "50" is not a duration from 5ms to 5s, such as 250ms',
        '--log-level: "loud" is not one of debug, info, warn, error, silent',
        '.env:1: RAFT_ELECTION_TIMEOUT: "fast" is not an integer from 3 to 1000',
        'n.json:2: node_id: the number 7, without quotes, is not 1 to 64 letters, digits, dots, dashes or underscores',
        'n.json:3: port: "http" is not an integer from 1 to 65535',
        'n.json:4: unknown setting gosip_peer_count: did you mean gossip_peer_count?',
        'n.json:5: v-node-count: a list is not an integer from 1 to 4096',
        'n.json:6: bootstrap: the number 1 is not true, false, or the ID of the node that bootstraps the cluster (it must contain a digit)',
        'n.json:7: zone: the boolean true, without quotes, is not at most 64 letters, digits, dots, dashes or underscores',
        'n.json:8: seed: a table is not a comma-separated list of addresses, such as node1:8080,node2:8080',
        'n.json:9: config_file: a configuration file cannot include another one',
        'n.json:10: node_name and node_id are the same setting: use only one',
      ],
    )
  })

  it('are validated even if a flag overrides them', () => {
    const files = { dotenv: null, config: file('n.toml', 'port = "http"\n') }
    assert.equal(problemsOf(() => readSettings({ 'node-id': 'n1', port: '1' }, {}, [], files)).length, 1)
  })

  it('ignore the entries of other programs in .env, and warn about likely typos', () => {
    const dotenv = file('.env', 'PORT1=1\nNODE_IMAGE=x\nGOSIP_PEER_COUNT=3\nSEED_NODE_ID=n\n')
    assert.equal(readSettings({ 'node-id': 'n1' }, {}, [], { dotenv, config: null }).port, 8080)
    assert.deepEqual(notesOn(dotenv), [
      '.env:3: GOSIP_PEER_COUNT is not a setting: did you mean GOSSIP_PEER_COUNT?',
    ])
    assert.deepEqual(checkFiles(file('prod.env', 'PORT1=1\n')).problems, [
      'prod.env:1: unknown setting PORT1: did you mean PORT?',
    ])
  })

  it('fall back to the default with a warning if a value in .env is for another program and the default is as safe', () => {
    const text =
      'LOG_LEVEL=verbose\nHEARTBEAT_INTERVAL=30\nHOST=http://localhost:3000\nwhat is this\nPORT=1\n'
    const dotenv = file('.env', text)
    const settings = readSettings({ 'node-id': 'n1', host: 'h' }, {}, [], { dotenv, config: null })
    assert.deepEqual([settings.logLevel, settings.heartbeatIntervalMs, settings.port], ['info', 1_000, 1])
    assert.deepEqual(notesOn(dotenv), [
      '.env:1: LOG_LEVEL: "verbose" is not one of debug, info, warn, error, silent; using the default, info',
      '.env:2: HEARTBEAT_INTERVAL: "30" is not a duration from 50ms to 1m, such as 250ms or 10s; using the default, 1s',
    ])
  })

  it('prevent startup if the fallback would be less safe', () => {
    const lines = [
      ...['HOST=http://a', 'SHARD_COUNT=10', 'REPLICATION_FACTOR=two', 'ZONE=a b', 'DISK_RESERVE=all'],
      ...['TLS_KEY_PATH=key.pem', 'TLS_CERT_PATH cert.pem', 'DATA_DIR="open', 'NODE_DOWN_AFTER=1'],
    ]
    for (const line of lines) {
      const dotenv = file('.env', line)
      const start = () => readSettings({ 'node-id': 'n1' }, {}, [], { dotenv, config: null })
      assert.equal(problemsOf(start).length > 0, true, line)
    }
    // Any other file belongs to Roundhouse alone.
    for (const line of ['LOG_LEVEL=verbose', 'what is this']) {
      const config = file('n1.env', line)
      assert.equal(
        problemsOf(() => readSettings({ 'node-id': 'n1' }, {}, [], { dotenv: null, config })).length,
        1,
      )
    }
  })

  it('may be written in uppercase', () => {
    const files = {
      'n.yaml': 'PORT: 1\nLog-Level: INFO\n',
      'n.json': '{"PORT": 1, "LOG_LEVEL": "Info"}',
      'n.env': 'port=1\nLOG_LEVEL=INFO',
    }
    for (const [path, text] of Object.entries(files)) {
      const { port, logLevel } = readSettings({ 'node-id': 'n' }, {}, [], {
        dotenv: null,
        config: file(path, text),
      })
      assert.deepEqual([port, logLevel], [1, 'info'], path)
    }
    assert.match(
      checkFiles(file('n.yaml', 'port: 1\nPORT: 2\n')).problems[0]!,
      /2: PORT and port are the same setting/,
    )
  })

  it('cause a warning if the file is empty', () => {
    for (const text of ['', '\ufeff', '# port: 1\n', 'port:\n']) {
      const { problems, notes, count } = checkFiles(file('n.yaml', text))
      assert.deepEqual([problems, notes, count], [[], ['n.yaml: the file contains no settings'], 0])
    }
    assert.deepEqual(checkFiles(file('n.json', '')).notes, ['n.json: the file contains no settings'])
    assert.deepEqual(checkFiles(file('.env', 'X=1\n')).notes, [])
  })

  it('require both a certificate and its key', () => {
    assert.deepEqual(checkFiles(file('n.env', 'TLS_KEY_PATH=a.key')).problems, [
      'TLS: a.key: the key is configured without its certificate',
    ])
    assert.deepEqual(checkFiles(file('n.yaml', 'server_tls_cert_file: a.crt')).problems, [
      'TLS: a.crt: the certificate is configured without its key',
    ])
    assert.deepEqual(checkFiles(file('n.yaml', 'tls_cert_path: a.crt\ntls_key_path: a.key')).problems, [])
  })

  it('keep YAML values as written: 1.10 is not 1.1, and no is a name', () => {
    const config = file('n.yml', 'node_id: no\nzone: 1.10\nport: "9000"\n')
    const settings = readSettings({}, {}, [], { dotenv: null, config })
    assert.deepEqual([settings.nodeId, settings.zone, settings.port], ['no', '1.10', 9000])
  })

  it('can be checked without the settings that only startup needs', () => {
    const { problems, notes, count } = checkFiles(file('n.yaml', 'port: 1\nhost: h\n'))
    assert.deepEqual([problems, notes, count], [[], [], 2])
    assert.match(
      checkFiles(file('n.yaml', 'raft_heartbeat_interval: 20\n')).problems[0]!,
      /must be greater than/,
    )
  })

  it('round-trip through every format', () => {
    const known = settingRows({ 'node-id': 'n1' }, {}, [], { dotenv: null, config: null })
    const keys = known.map(row => row.key)
    const some = fc
      .record(
        {
          node_id: fc.stringMatching(/^[A-Za-z0-9][A-Za-z0-9._-]{0,30}$/),
          host: fc.constantFrom('::', 'localhost', 'node1'),
          port: fc.integer({ min: 1, max: 65_535 }),
          advertise_addr: fc.constantFrom('a:1', '[fd00::7]:80', 'node1.svc:8080'),
          data_dir: fc.stringMatching(/^[A-Za-z0-9/ _.é#=:'-]{1,20}$/).filter(each => each.trim() === each),
          bootstrap: fc.boolean(),
          seed: fc.array(fc.constantFrom('a:1', '[::1]:2', 'c:3'), { minLength: 1, maxLength: 4 }),
          cluster_dns: fc.constantFrom('roundhouse:8080', 'x.svc.cluster.local:1'),
          zone: fc.stringMatching(/^[A-Za-z0-9._-]{1,64}$/),
          shard_count: fc.integer({ min: 0, max: 12 }).map(each => 2 ** each),
          v_node_count: fc.integer({ min: 1, max: 4096 }),
          heartbeat_interval: fc.integer({ min: 50, max: 60_000 }).map(formatDuration),
          message_timeout: fc.integer({ min: 100, max: 300_000 }).map(formatDuration),
          journal_budget: fc.integer({ min: 2 ** 26, max: 2 ** 31 }).map(formatSize),
          log_level: fc.constantFrom('debug', 'silent'),
        },
        { requiredKeys: ['node_id'], noNullPrototype: true },
      )
      .map(each => each as Record<string, string | number | boolean | string[]>)
    fc.assert(
      fc.property(some, fc.boolean(), (values, isDashed) => {
        const asWritten = Object.fromEntries(
          Object.entries(values).map(([key, value]) => [isDashed ? key.replaceAll('_', '-') : key, value]),
        )
        const quoted = (value: string) => (value.includes("'") ? `"${value}"` : `'${value}'`)
        const rendered = {
          'n.yaml': stringifyYaml(asWritten),
          'n.json': JSON.stringify(asWritten, null, '\t'),
          'n.toml': stringifyToml(asWritten),
          'n.env': Object.entries(values)
            .map(([key, value]) => `${key.toUpperCase()}=${quoted(String(value))}\n`)
            .join(''),
        }
        for (const [path, text] of Object.entries(rendered)) {
          const rows = settingRows({}, {}, [], { dotenv: null, config: file(path, text) })
          const given = rows.filter(row => row.origin !== null)
          assert.deepEqual(
            Object.fromEntries(given.map(row => [row.key, row.value])),
            values,
            `${path}\n${text}`,
          )
          assert.ok(
            given.every(
              ({ origin }) => origin?.kind === 'file' && (origin.line === null) === (path === 'n.toml'),
            ),
            text,
          )
          assert.deepEqual(
            rows.map(row => row.key),
            keys,
          )
        }
      }),
      { numRuns: 150 },
    )
  })
})

describe('setting names from other systems', () => {
  it('are accepted as flags and as keys: --node-name --bind-addr --rpc-port --start-join-addrs', () => {
    const flags = {
      'node-name': 'n1',
      'bind-addr': '127.0.0.1:8401',
      'rpc-port': '8400',
      'start-join-addrs': ['a:8401', 'b:8401'],
      bootstrap: true,
    }
    const yaml =
      'node-name: n1\nbind-addr: 127.0.0.1:8401\nrpc-port: 8400\nstart-join-addrs: [a:8401, b:8401]\nbootstrap: true\n'
    for (const settings of [
      readSettings(flags, {}),
      readSettings({}, {}, [], { dotenv: null, config: file('p.yaml', yaml) }),
    ]) {
      const { nodeId, host, port, secondPort, advertiseAddr, seed, bootstrap } = settings
      assert.deepEqual(
        [nodeId, host, port, secondPort, advertiseAddr, seed, bootstrap],
        ['n1', '127.0.0.1', 8400, 8401, '127.0.0.1:8400', ['a:8401', 'b:8401'], true],
      )
    }
    const names = settingFlags().map(each => each.flag)
    for (const flag of Object.keys(flags)) assert.ok(names.includes(flag), flag)
  })

  it('set the only port if no other is given, and yield to a source of higher precedence', () => {
    const { host, port, secondPort } = read({ 'bind-addr': ':9000' }, { HOST: '10.0.0.1' })
    assert.deepEqual([host, port, secondPort], ['0.0.0.0', 9000, null])
    assert.equal(read({ host: '10.0.0.1' }, { BIND_ADDR: '10.0.0.2' }).host, '10.0.0.1')
    assert.deepEqual(
      problemsOf(() => read({ host: '10.0.0.1', 'bind-addr': '10.0.0.2:1' })),
      ['flag --bind-addr (10.0.0.2) and flag --host (10.0.0.1) specify different hosts'],
    )
  })

  it('are rejected together with their native equivalents', () => {
    assert.deepEqual(
      problemsOf(() => read({ port: '1', 'rpc-port': '2' })),
      ['--rpc-port and --port are the same setting: use only one'],
    )
    assert.deepEqual(read({ seed: 'a:1', 'start-join-addrs': 'b:2' }).seed, ['a:1', 'b:2'])
  })

  it('include the variables SEED_NODE, SEED_NODES and CLUSTER_DNS', () => {
    assert.deepEqual(read({}, { SEED_NODES: 'a:1,b' }).seed, ['a:1', 'b:8080'])
    assert.deepEqual(read({}, { SEED_NODE: 'a:1' }).seed, ['a:1'])
    assert.equal(read({}, { CLUSTER_DNS: 'roundhouse.svc', PORT: '9' }).clusterDns, 'roundhouse.svc:9')
    assert.equal(read({}).clusterDns, '')
  })
})

describe('settings files', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-config-'))
  after(() => rmSync(directory, { recursive: true }))

  it('are found by --config-file, by CONFIG_FILE and by a line of .env, in this order', () => {
    for (const name of ['a', 'b', 'c']) writeFileSync(join(directory, `${name}.yaml`), `zone: ${name}\n`)
    const zoneOf = (flags: Record<string, unknown>, env: Record<string, string>) =>
      readSettings({ 'node-id': 'n1', ...flags }, env, [], readFiles(flags, env, directory)).zone
    assert.equal(zoneOf({}, {}), '')
    writeFileSync(join(directory, '.env'), 'CONFIG_FILE=c.yaml\n')
    assert.equal(zoneOf({ 'config-file': 'a.yaml' }, { CONFIG_FILE: 'b.yaml' }), 'a')
    assert.equal(zoneOf({}, { CONFIG_FILE: join(directory, 'b.yaml') }), 'b')
    assert.equal(zoneOf({}, {}), 'c')
    assert.equal(zoneOf({}, { CONFIG_FILE: '' }), '')
  })

  it('are reported if they are missing or are directories', () => {
    const missing = readFiles({ 'config-file': 'none.yaml' }, { CONFIG_FILE: '' }, directory)
    assert.deepEqual(
      problemsOf(() => readSettings({ 'node-id': 'n1' }, {}, [], { dotenv: null, config: missing.config })),
      [`${join(directory, 'none.yaml')}: no such file`],
    )
    assert.deepEqual(readSettingsFile(directory)?.problems, [`${directory}: a directory, not a file`])
  })
})

describe('addresses', () => {
  it('are a host with or without a port', () => {
    assert.deepEqual(splitAddress('node1'), { host: 'node1', port: undefined })
    assert.deepEqual(splitAddress('10.0.0.1:80'), { host: '10.0.0.1', port: 80 })
    assert.deepEqual(splitAddress('[fd00::7]:80'), { host: 'fd00::7', port: 80 })
    assert.equal(joinAddress('fd00::7', 80), '[fd00::7]:80')
  })

  it('are rejected if they cannot be dialed', () => {
    for (const wrong of ['', ':80', 'a:', 'a:0', 'a:70000', 'a b:1', 'http://a:1', '::1', '[a]:1', 'a:1:2']) {
      assert.equal(splitAddress(wrong), undefined, wrong)
    }
  })
})

describe('a no-break space in a settings file', () => {
  const fileOf = (text: string) => parseSettingsFile('a.yaml', Buffer.from(text.replaceAll('~', '\u00a0')))

  it('is named in the error for its line', () => {
    for (const line of ['port:~8081', 'port~: 8081', '~port: 8081', 'port: ~8081', 'port: 8081~# main']) {
      const file = fileOf(`# a~comment\n${line}\n`)
      const wrong: string[] = []
      valuesIn(file, wrong)
      assert.match(wrong.join('\n'), /^a\.yaml:2: .*contains a no-break space \(U\+00A0\)$/m, line)
    }
  })

  it('causes a warning if the value is valid', () => {
    assert.deepEqual(configNotes(fileOf('data_dir: /var/data~\n')), [
      'a.yaml:1: the value of data_dir contains a no-break space (U+00A0)',
    ])
  })
})
